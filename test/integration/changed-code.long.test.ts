// Crosses each change of the code with each kind of stored work. Every cell has its own classes, so that all cells
// share the deployments of one replica.
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { defineActor } from "@lockstep/actor"
import { partitionOf } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { changeOutbox } from "@lockstep/operator"
import type { OutboxChange } from "@lockstep/replication"
import { DevelopmentClock, hostWithClockOffsets } from "@lockstep/runtime"
import {
  type ActorContext,
  type Client,
  Command,
  connect,
  type Host,
  InvalidArgument,
  Replicated,
  type RunHandle,
  WrongBuild,
} from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { expect, it } from "vitest"
import { caughtUp } from "../groups/hosts.ts"
import { root } from "../source.ts"
import { AMOUNT, type Call, type Code, codeOf, mode, type Part, PARTS } from "./changed-code.ts"

const CHANGES = {
  add: [undefined, "first"],
  remove: ["first", undefined],
  rename: ["first", "second"],
} as const
const KINDS = ["actor", "message", "timer", "run", "event", "idempotency key"] as const
const KEY = "ada"

type Kind = (typeof KINDS)[number]
type Outcome = "works" | "refused" | "dead letter" | "suspended" | "error"

it("every change of the code does to stored work what the guide's table says", async () => {
  const rows = PARTS.flatMap((part) =>
    Object.entries(part === "required parameter" ? { add: CHANGES.add } : CHANGES).map(([verb, names]) => ({
      title: `${verb} a ${part}`,
      columns: KINDS.map((kind) => cellsOf(part, names, kind)),
    })),
  )
  const cells = rows.flatMap(({ columns }) => columns.flat())
  await using group = new Group(await startServer(), cells)
  const deployAll = async (codeOfCell: (cell: Cell) => Code): Promise<void> =>
    expect(await group.deploy(codeOfCell)).toEqual([])

  await deployAll(({ earlier }) => earlier)
  await deployAll(({ storing }) => storing)
  await group.change({ _tag: "Pause", isPaused: true })
  await Promise.all(cells.map((cell) => cell.store(group.client)))

  const refused = await group.deploy(({ changed }) => changed)
  await group.change({ _tag: "Pause", isPaused: false })
  await group.finishWork()
  const outcomes = new Map(
    await Promise.all(cells.map(async (cell) => [cell, await cell.observe(group)] as const)),
  )
  for (const cell of refused) if (outcomes.get(cell) === "works") outcomes.set(cell, "refused")
  const table = rows.map(({ title, columns }) =>
    [title].concat(columns.map((pair) => [...new Set(pair.map((cell) => outcomes.get(cell)))].join(" / "))),
  )
  expect(linesOf([["Change", ...KINDS], ...table])).toEqual(linesOf(readGuideTable()))

  // No outcome has lost anything: the work ends once the code that stored it is back.
  const waiting = cells.filter((cell) => !["works", "refused"].includes(outcomes.get(cell) ?? ""))
  await deployAll((cell) => (waiting.includes(cell) ? cell.storing : cell.running))
  await group.retryDeadLetters()
  await group.finishWork()
  expect(await Promise.all(waiting.map((cell) => cell.observe(group)))).toEqual(waiting.map(() => "works"))
})

/** Returns the cell that deploys a change, and the cell that rolls it back. */
function cellsOf(
  part: Part,
  [before, after]: (typeof CHANGES)[keyof typeof CHANGES],
  kind: Kind,
): ReadonlyArray<Cell> {
  return [false, true].map((isRollback) => {
    const type = `${part}_${before}_${after}_${kind}_${isRollback ? "back" : "forth"}`.replaceAll(" ", "")
    const earlier = codeOf(type, { part, name: before, isLater: false })
    const later = codeOf(type, { part, name: after, isLater: true })
    const [storing, changed] = isRollback ? [later, earlier] : [earlier, later]
    const usesPart = (isRollback ? after : before) !== undefined
    return new Cell({ type, kind, usesPart }, { earlier, storing, changed })
  })
}

/** The calls that `Sender` makes, by the type of their cell. */
const sentCalls = new Map<string, Call>()

@Replicated({ name: "Sender", version: 1, mode, messaging: true })
class Sender {
  @Command()
  send(type: string, isTimer: boolean, context: ActorContext): void {
    const { target, method, args } = sentCalls.get(type) ?? expect.unreachable()
    context.send(target, KEY, isTimer ? { after: "1 hour" } : {})[method]?.(...args)
  }
}

/** One piece of stored work, which depends on the changed part if the code that stores it has that part. */
class Cell {
  readonly type: string
  readonly earlier: Code
  /** The code under which the work is stored, and the code that it meets. */
  readonly storing: Code
  readonly changed: Code
  running: Code
  readonly #kind: Kind
  readonly #usesPart: boolean
  /** The result of the call that has stored the work, or the id of its run. */
  #result: unknown

  constructor(
    { type, kind, usesPart }: { readonly type: string; readonly kind: Kind; readonly usesPart: boolean },
    codes: Pick<Cell, "earlier" | "storing" | "changed">,
  ) {
    this.type = type
    this.#kind = kind
    this.#usesPart = usesPart
    this.running = this.earlier = codes.earlier
    this.storing = codes.storing
    this.changed = codes.changed
  }

  async store(client: Client): Promise<void> {
    if (this.#kind !== "message" && this.#kind !== "timer")
      return void (this.#result = await this.#call(client))
    sentCalls.set(this.type, this.#currentCall)
    // Only a message between partitions can be paused.
    const receiver = partitionOf(
      { type: defineActor(this.#currentCall.target).type, key: KEY },
      { partitions: 2 },
    )
    const key = "abcdefgh"
      .split("")
      .find((one) => partitionOf({ type: "Sender", key: one }, { partitions: 2 }) !== receiver)
    await client.actor(Sender, key ?? expect.unreachable()).send(this.type, this.#kind === "timer")
  }

  /** Returns what has become of the work. Fails if it has executed wrongly, twice or not at all. */
  async observe(group: Group): Promise<Outcome> {
    const { client } = group
    const { target } = this.#currentCall
    const outcome = await this.#outcome(group)
    const total = outcome === "dead letter" ? 0 : AMOUNT
    expect(await client.actor(target, KEY)["read"]?.(), `cell ${this.type}`).toEqual({
      ...this.running.fields,
      total,
    })
    return outcome
  }

  async #outcome({ client, deadLetters }: Group): Promise<Outcome> {
    const { target } = this.#currentCall
    switch (this.#kind) {
      case "actor":
        return "works"
      case "message":
      case "timer":
        return deadLetters.some(({ type }) => type === defineActor(target).type) ? "dead letter" : "works"
      case "run": {
        const status = await client.run(String(this.#result)).status()
        if (status.state === "suspended") return "suspended"
        expect(status, `cell ${this.type}`).toMatchObject({ state: "completed", result: AMOUNT })
        return "works"
      }
      case "event":
        for await (const { event } of client.events(target, { after: "oldest" })) {
          expect(event, `cell ${this.type}`).toBe(AMOUNT)
          return "works"
        }
        return expect.unreachable()
      case "idempotency key": {
        const repeated = await this.#call(client).catch((error: unknown) => error)
        if (repeated instanceof InvalidArgument) return "error"
        expect(repeated, `cell ${this.type}`).toEqual(this.#result)
        return "works"
      }
    }
  }

  /** The call that the running code's callers make. */
  get #currentCall(): Call {
    return this.running.callOf({ usesPart: this.#usesPart, startsRun: this.#kind === "run" })
  }

  async #call(client: Client): Promise<unknown> {
    const { target, method, args } = this.#currentCall
    const options = this.#kind === "idempotency key" ? { idempotencyKey: "once" } : {}
    const result = await client.actor(target, KEY, options)[method]?.(...args)
    return typeof result === "number" ? result : (result as RunHandle).id // the only other result
  }
}

/** One replica with two partitions, which hosts the running code of all cells. */
class Group implements AsyncDisposable {
  readonly #server: Server
  readonly #cells: ReadonlyArray<Cell>
  readonly #dataDir = mkdtempSync(join(tmpdir(), "lockstep-changed-code-"))
  readonly #hosts: Array<Host> = []
  readonly #clock = new DevelopmentClock(this.#hosts, { hasWorkflows: true })
  #client: Client | undefined
  #builds = 0

  constructor(server: Server, cells: ReadonlyArray<Cell>) {
    this.#server = server
    this.#cells = cells
  }

  get client(): Client {
    return this.#client ?? expect.unreachable()
  }

  get deadLetters() {
    return this.#hosts
      .flatMap(({ status }) => status)
      .flatMap(({ messaging }, partition) =>
        Array.from(messaging?.().outbox.deadLetters() ?? [], ({ delivery: { number, message } }) => ({
          partition,
          number,
          type: message.type,
        })),
      )
  }

  /** Restarts the replica with each cell's next code. Returns the cells whose code it has refused, which keep theirs. */
  async deploy(nextOf: (cell: Cell) => Code): Promise<ReadonlyArray<Cell>> {
    await this.#stop()
    const next = new Map(this.#cells.map((cell) => [cell, nextOf(cell)]))
    const refused: Array<Cell> = []
    while (this.#hosts.length === 0)
      try {
        this.#hosts.push(await this.#start([...next.values()]))
      } catch (cause) {
        const named = this.#cells.filter(
          ({ type }) => cause instanceof WrongBuild && cause.message.includes(type),
        )
        if (named.every((cell) => refused.includes(cell))) throw cause
        for (const cell of named) next.set(cell, cell.running)
        refused.push(...named)
      }
    for (const [cell, code] of next) cell.running = code
    await caughtUp(this.#hosts)
    this.#client = await connect({ servers: this.#server.url, limits: { deadlineMs: 60_000 } })
    return refused
  }

  /** Delivers the messages, and moves the time past all timers and sleeps. */
  async finishWork(): Promise<void> {
    await this.#clock.settled({ timeoutMs: 60_000 })
    this.#clock.offsetsOf("main").advance(2 * 3_600_000)
    await this.#clock.settled({ timeoutMs: 60_000 })
  }

  async change(change: OutboxChange, partition?: number): Promise<void> {
    await using connection = await openConnection({ servers: this.#server.url, name: "operator" })
    await changeOutbox(connection, { group: "main", change, partition })
  }

  async retryDeadLetters(): Promise<void> {
    for (const [partition, letters] of Map.groupBy(this.deadLetters, (one) => one.partition))
      await this.change({ _tag: "Retry", letters: letters.map(({ number }) => number) }, partition)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stop()
    await this.#server.stop()
    rmSync(this.#dataDir, { recursive: true, force: true })
  }

  #start(codes: ReadonlyArray<Code>): Promise<Host> {
    const options = {
      servers: this.#server.url,
      actors: [Sender, ...codes.flatMap(({ classes }) => classes)],
      replica: "r0",
      create: { replicas: ["r0"], partitions: 2 },
      dataDir: this.#dataDir,
      build: String(++this.#builds),
      determinism: "guarded" as const, // `Sender` reads a variable of this module
    }
    return hostWithClockOffsets(options, this.#clock.offsetsOf)
  }

  async #stop(): Promise<void> {
    await this.#client?.close()
    await this.#hosts.pop()?.drain()
  }
}

function readGuideTable(): ReadonlyArray<ReadonlyArray<string>> {
  const [, section = ""] = readFileSync(join(root, "docs/reference/rules/builds.md"), "utf8").split(
    "## Changes and stored work",
  )
  const [table = ""] = /(^\|.*\n)+/m.exec(section) ?? []
  const lines = table.split("\n").filter((line) => /^\| \w/.test(line))
  return lines.map((line) =>
    line
      .split("|")
      .slice(1, -1)
      .map((cell) => cell.trim()),
  )
}

function linesOf(table: ReadonlyArray<ReadonlyArray<string>>): ReadonlyArray<string> {
  return table.map((row) => row.join(" | "))
}
