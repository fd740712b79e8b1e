import { openConnection } from "@lockstep/nats"
import { findLetters, GroupOutboxes } from "@lockstep/operator/readers"
import type { Client } from "lockstep"
import { afterAll, beforeAll, describe, type ExpectStatic, it, expect as anyTest, vi } from "vitest"
import { type ReplicationMode } from "@lockstep/replication"
import { type LogLine } from "lockstep/replica"
import { ON_PACKAGE, ProcessGroup } from "../groups/processes.ts"
import { errorOf } from "./bank.ts"
import { buggyIn, LONE_MODES, type Mistake } from "./buggy.ts"

// Each kind of user code makes each mistake, in real processes under the real watchdog. Constructors have no
// row: they take no input, so their mistakes keep a replica from starting.

const SERVED = { returned: undefined }
const STUCK = { code: "Stuck", tookEffect: "no" }
const SUSPENDED = { state: "suspended", mismatch: anyTest.stringMatching(/^Stuck: /) }
const failed = (code: string) => ({ state: "failed", error: { code } })
const call = {
  loops: STUCK,
  allocates: STUCK,
  recurses: { code: "RangeError" },
  throws: { code: "TypeError" },
}
const dead = { ...call, loops: { code: "Stuck" }, allocates: { code: "Stuck" }, rejects: undefined }
const run = {
  loops: SUSPENDED,
  allocates: SUSPENDED,
  recurses: failed("RangeError"),
  throws: failed("TypeError"),
  rejects: { state: "completed" },
}
const refused = (error: object) => ({ ...call, recurses: error, throws: error })

/** Each cell holds the expected result of one mistake: a call's error, a message's dead letter, or a run's status. */
const TABLE = {
  command: { ...call, rejects: SERVED },
  query: { ...call, rejects: SERVED },
  schema: { ...refused({ _tag: "InvalidArgument" }), rejects: SERVED },
  migration: { ...refused({ code: "StateUnsupported" }), rejects: { returned: 2 } },
  result: { ...call, throws: { code: "ResultUnsupported" }, rejects: { returned: [0] } },
  error: { ...call, throws: { code: "ResultUnsupported" }, rejects: { code: "Declined" } },
  handler: dead,
  timer: dead,
  workflow: run,
  condition: run,
  effect: {
    ...run,
    loops: failed("ReplicaEnded"),
    allocates: failed("ReplicaEnded"),
    rejects: failed("SyntaxError"),
  },
} satisfies Record<string, Record<Mistake, object | undefined>>
type Kind = keyof typeof TABLE

const ALL_MISTAKES = Object.keys(TABLE.command) as Array<Mistake> // its own keys
const KINDS = Object.keys(TABLE) as Array<Kind> // likewise
/** The code that runs as part of a method. A state machine refuses a promise there. */
const IN_METHOD: ReadonlySet<Kind> = new Set(["command", "query", "result", "error", "handler", "timer"])
const SOON = { timeout: 60_000, interval: 25 }

/** The cause that the watchdog reports before it ends the process. */
const CAUSES: Partial<Record<Mistake, string>> = { loops: "time", allocates: "memory" }

/** Returns the reason why a cell is not tested, if there is one. */
function absenceOf({ traits, state }: ReplicationMode, kind: Kind, mistake: Mistake): string | undefined {
  if (isRun(kind) && traits.executes !== "all") return "only a state machine has workflows"
  if ((isMessage(kind) || kind === "migration") && state !== undefined)
    return "a mode that merges state has neither messages nor migrations"
  if ((kind === "result" || kind === "error") && mistake === "allocates")
    return "the loop already shows that the watchdog sees this code, and each restart is slow"
  return undefined
}

const isRun = (kind: Kind) => kind === "workflow" || kind === "condition" || kind === "effect"
const isMessage = (kind: Kind) => kind === "handler" || kind === "timer"

describe.concurrent.each(Object.entries(LONE_MODES))("with %s", (name, mode) => {
  let rig: Rig
  const cells = KINDS.flatMap((kind) => ALL_MISTAKES.map((mistake) => [kind, mistake] as const)).filter(
    ([kind, mistake]) => absenceOf(mode, kind, mistake) === undefined,
  )

  beforeAll(async () => {
    rig = await Rig.start(name, mode)
    await Promise.all(cells.map(([kind, mistake]) => rig.actor(mistake, kind).add()))
    await Promise.all(ALL_MISTAKES.map((mistake) => rig.actor(mistake, "migration").age()))
  }, 120_000)

  afterAll(() => rig.close())

  describe("a mistake costs only the call that hits it", { concurrent: false, timeout: 120_000 }, () => {
    // Filling the heap takes CPU time too, so a short limit of time could come before the limit of memory.
    describe.each([
      [5000, cells.filter(([, mistake]) => mistake === "allocates")],
      [300, cells.filter(([, mistake]) => mistake !== "allocates")],
    ])("within %i ms", (cpuMsMax, limited) => {
      beforeAll(() => rig.deploy(2, cpuMsMax), 120_000)

      it.for(limited)("%s %s", async ([kind, mistake], { expect }) => {
        const events = rig.listen()
        await rig.provoke(expect, kind, mistake)
        if (mistake === "rejects") {
          const report = kind === "effect" ? "effect-failed" : "actor-threw"
          await expect.poll(() => JSON.stringify(events(report)), SOON).toContain("a late bug")
        } else if (kind !== "migration") expect(await rig.actor(mistake, kind).read()).toBe(1)
        // Another method needs the same migration, and must not end the replica again.
        else if (mode.traits.executes !== "all")
          expect(await errorOf(rig.actor(mistake, kind).read())).toMatchObject(TABLE.migration[mistake])
        expect(await rig.actor(mistake, `beside the ${kind}`).add()).toBe(1)
        const causes = [CAUSES[mistake] ?? []].flat()
        expect(events("stuck").map(({ cause }) => cause)).toEqual(causes)
        await expect.poll(() => events("started"), SOON).toHaveLength(causes.length)
      })
    })

    const migrated = cells.filter(([kind]) => kind === "migration")
    it.for(migrated.slice(0, 1))(
      "a corrected %s finds its actors unchanged, and corrected runs go on",
      async (_, { expect }) => {
        await rig.deploy(3)
        for (const [kind, mistake] of migrated)
          expect(await rig.actor(mistake, kind).read()).toBe(mistake === "rejects" ? 2 : 1)
        if (mode.traits.executes !== "all") return
        for (const mistake of ["loops", "allocates"] as const) {
          expect(await rig.actor(mistake, "workflow").read()).toBe(1)
          await expect.poll(() => rig.actor(mistake, "condition").read(), SOON).toBe(2)
        }
      },
    )
  })
})

/** One replica under a supervisor, with one class for each mistake and one actor for each kind of code. */
class Rig {
  readonly mode: ReplicationMode
  readonly #group: ProcessGroup
  readonly #client: Client
  #supervisor: ReturnType<typeof setInterval> | undefined

  static async start(name: string, mode: ReplicationMode): Promise<Rig> {
    const group = await ProcessGroup.start({
      module: new URL("buggy.ts", import.meta.url),
      names: ["r0"],
      disks: true,
      env: { BUGGY_MODE: name, BUGGY_VERSION: "1", NODE_OPTIONS: `${ON_PACKAGE} --max-old-space-size=256` },
    })
    return new Rig(mode, group, await group.connect())
  }

  private constructor(mode: ReplicationMode, group: ProcessGroup, client: Client) {
    this.mode = mode
    this.#group = group
    this.#client = client
  }

  actor(mistake: Mistake, key: string, client = this.#client) {
    return client.actor(buggyIn(this.mode, mistake, 1), key)
  }

  async deploy(version: number, watchdogCpuMsMax = 300): Promise<void> {
    clearInterval(this.#supervisor)
    await this.#group.replica("r0").stop()
    const replica = await this.#group.add("r0", {
      env: { BUGGY_VERSION: String(version) },
      settings: { watchdogCpuMsMax },
    })
    // New code retries the suspended runs. One that is still stuck may end the process, before or after it is ready.
    await vi.waitFor(() => replica.start(), SOON)
    this.#supervisor = setInterval(() => replica.running || void replica.spawn(), 10)
    await vi.waitFor(() => this.actor("throws", "probe").read(), SOON)
  }

  /** Returns a function that lists the events of one kind that the replica logs from now on. */
  listen(): (event: string) => ReadonlyArray<LogLine> {
    const { log } = this.#group.replica("r0")
    const start = log.length
    return (event) => log.slice(start).filter((line) => line.event === event)
  }

  /** Provokes a mistake, and checks its cost against the table. */
  async provoke(expect: ExpectStatic, kind: Kind, mistake: Mistake): Promise<void> {
    const actor = this.actor(mistake, kind)
    const isRefused = mistake === "rejects" && this.mode.traits.executes === "all" && IN_METHOD.has(kind)
    const cost = isRefused ? { code: "AsyncCommand" } : TABLE[kind][mistake]
    if (isMessage(kind)) {
      await actor.send(kind)
      if (cost === undefined) return expect.poll(() => actor.read(), SOON).toBe(2)
      return expect.poll(() => this.#lettersOf(mistake, kind), SOON).toMatchObject([cost])
    }
    if (isRun(kind)) {
      const started = await actor[kind]()
      return expect.poll(() => started.status(), SOON).toMatchObject(cost ?? {})
    }
    const make = (client?: Client): Promise<unknown> => {
      const one = this.actor(mistake, kind, client)
      return errorOf(kind === "migration" ? one.add() : kind === "schema" ? one.schema(1) : one[kind]())
    }
    // Outside a state machine, the process ends before it answers, so only the retry gets a definite result.
    if (cost === STUCK && this.mode.traits.executes !== "all" && kind !== "query") {
      const [first, events] = [await this.#group.connect(), this.listen()]
      const lost = make(first)
      await expect.poll(() => events("stuck"), SOON).toHaveLength(1)
      await first.close()
      expect(await lost).toMatchObject({ _tag: "OutcomeUnknown" })
      await expect.poll(() => events("started"), SOON).toHaveLength(1)
    }
    expect(await make()).toMatchObject(cost ?? {})
  }

  async #lettersOf(mistake: Mistake, key: string): Promise<ReadonlyArray<object>> {
    await using connection = await openConnection({ servers: this.#group.servers, name: "operator" })
    const outboxes = await GroupOutboxes.open(connection, "main", 500)
    const found = []
    for await (const { letter } of findLetters({ selected: outboxes ? [outboxes] : [] }, {}))
      if (letter.target.type.endsWith(mistake) && letter.target.key === key) found.push(letter)
    return found
  }

  async close(): Promise<void> {
    clearInterval(this.#supervisor)
    await this.#client.close()
    await this.#group[Symbol.asyncDispose]()
  }
}
