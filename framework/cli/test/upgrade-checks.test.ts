import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { LogUnavailable, openConnection } from "@lockstep/nats"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { candidateBuildOf } from "@lockstep/runtime"
import {
  type ActorClass,
  Command,
  connect,
  host,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { startServer } from "lockstep/develop"
import { afterAll, beforeAll, expect, it, vi } from "vitest"
import type { Deployment } from "../src/deployment/deployment.ts"
import { runGate } from "../src/upgrade/gate.ts"
import { checkLeavingClasses } from "../src/upgrade/moved-classes.ts"
import { replayOpenRuns } from "../src/upgrade/open-runs.ts"
import { type GroupUpgrade, knownClassesOf } from "../src/upgrade/plan.ts"
import { checkClassChanges } from "../src/upgrade/shapes.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })
const SETTINGS = { version: 1, mode, messaging: true } as const

@Replicated({ ...SETTINGS, name: "Till" })
class Till {
  @Command()
  open(): void {}

  @Command()
  close(): void {}
}

@Replicated({ ...SETTINGS, name: "Order" })
class Order {
  isPaid = false;

  @Workflow({ version: 2 })
  *ship(context: WorkflowContext): Steps<void> {
    yield* context.until(() => this.isPaid)
  }
}

const resources = new AsyncDisposableStack()
let till: Record<"open" | "close", () => Promise<void>>
let upgradeTo: (...actors: Array<ActorClass>) => Promise<GroupUpgrade>

beforeAll(async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-checks-"))
  resources.defer(() => rmSync(dataDir, { recursive: true, force: true }))
  const servers = resources.use(await startServer()).url
  const create = { replicas: ["r0"] }
  resources.use(await host({ servers, actors: [Till, Order], dataDir, replica: "r0", create }))
  const client = resources.use(await connect({ servers }))
  await client.actor(Order, "17").ship()
  for (const key of "ab") await client.actor(Till, key).open()
  till = client.actor(Till, "a")
  const connection = resources.use(await openConnection({ servers, name: "operator" }))
  const before = await collectGroupStatus(connection, { group: "main", expected: ["r0"] })
  upgradeTo = async (...actors) => {
    const parts = {
      connection,
      forbidden: new Set(),
      manifest: { group: "main", folder: dataDir },
      names: ["r0"],
      classes: { actors, mode },
      timeoutMs: 30_000,
    }
    const deployment = parts as unknown as Deployment // the checks read nothing else
    return {
      deployment,
      candidate: await candidateBuildOf(actors),
      isPlaced: false,
      build: "",
      release: "",
      before,
      label: "",
    }
  }
}, 60_000)
afterAll(() => resources.disposeAsync())

async function warningsOf(work: () => Promise<void>): Promise<string> {
  const [stdout, stderr] = [process.stdout, process.stderr].map((one) =>
    vi.spyOn(one, "write").mockReturnValue(true),
  )
  try {
    await work()
    return stderr?.mock.calls.join("") ?? ""
  } finally {
    for (const spy of [stdout, stderr]) spy?.mockRestore()
  }
}

it("the gate lets the runs of a removed class become suspended, and --accept knows the class", async () => {
  const group = await upgradeTo(Till)
  expect(await warningsOf(() => replayOpenRuns(group, []))).toMatch(/will suspend these runs.*Order\.ship/s)
  expect(knownClassesOf([group], [Till])).toEqual(["Till", "Order"])
})

it("the gate's advice suits a removed workflow and an older one", async () => {
  @Replicated({ ...SETTINGS, name: "Order" })
  class Bare {
    isPaid = false

    @Command()
    pay(): void {}
  }
  @Replicated({ ...SETTINGS, name: "Order" })
  class Older extends Bare {
    @Workflow()
    *ship(context: WorkflowContext): Steps<void> {
      yield* context.until(() => this.isPaid)
    }
  }
  await warningsOf(async () => {
    await expect(replayOpenRuns(await upgradeTo(Till, Bare), [])).rejects.toMatchObject({
      next: expect.stringMatching(/^keep the workflow Order\.ship under that name.*--accept Order\.ship$/),
    })
    await expect(replayOpenRuns(await upgradeTo(Till, Older), [])).rejects.toMatchObject({
      next: expect.stringMatching(/^keep version 2 of Order\.ship/),
    })
    await replayOpenRuns(await upgradeTo(Till, Bare), ["Order.ship"])
  })
})

it("a move is refused, also if it leaves the group without classes, unless it is accepted", async () => {
  const [kept, moved] = [await upgradeTo(Order), await upgradeTo(Till)]
  const bank = { ...(moved.deployment as object), manifest: { group: "bank" } } as Deployment // a plain object
  const refusal = /moves the class Till to group bank, but its data is in group main.*empty actors/
  const manifest = { group: "main", groups: {}, replicas: kept.deployment.names.map((name) => ({ name })) }
  const project = { manifest, actors: [Till] } as never // has the fields that the check reads
  const check = (running: ReadonlyArray<typeof kept>, ...groups: ReadonlyArray<Deployment>) =>
    warningsOf(() => checkLeavingClasses(running, { groups, project }))
  expect(await check([kept], kept.deployment)).toBe("")
  await expect(check([kept], kept.deployment, bank)).rejects.toThrow(refusal)
  await expect(check([], bank)).rejects.toThrow(refusal)
  const empty = { ...(bank as object), classes: { actors: [] } } as unknown as Deployment // a plain object
  await expect(check([], empty)).rejects.toThrow(/removes the class Order, but group main still has .*run/)
  await expect(checkClassChanges(kept, [Order, Till])).rejects.toThrow(
    "moves the class Till to another group, but group main still has 2 actors",
  )
  vi.stubEnv("LOCKSTEP_ACCEPT", "removed-class-data")
  expect(await check([], bank).finally(() => vi.unstubAllEnvs())).toMatch(
    /^Warning: .* no class in group main/,
  )
})

it("a transaction is refused if its scope does not fit the running group, whatever the manifest says", async () => {
  @Replicated({ ...SETTINGS, name: "Teller" })
  class Teller {
    @Command({ transaction: "group" })
    book(): void {}
  }
  const [project, group] = [[Till, Order, Teller], await upgradeTo(Till, Order, Teller)]
  await checkClassChanges(group, project)
  const before = { ...group.before, rosters: [...group.before.rosters, ...group.before.rosters] }
  await expect(checkClassChanges({ ...group, before }, project)).rejects.toThrow(
    'this build has Teller.book, but a "group" transaction needs a group with one partition, and this one has 2. Nothing was changed.',
  )
})

const GATE = { accept: [], old: undefined, watchMs: 0, minCalls: 0 }

/** Returns a group whose survey for the gate ends after `answered`. */
function surveyedAfter(answered: () => Promise<unknown>, group: GroupUpgrade): GroupUpgrade {
  const waitFor: Deployment["waitFor"] = async (obstaclesIn) => {
    await answered()
    expect(obstaclesIn(group.before)).toEqual([])
    return undefined
  }
  return { ...group, deployment: Object.assign(Object.create(group.deployment), { waitFor }) }
}

it("replays no group's log while another group's request waits, which a long replay would time out", async () => {
  const events: Array<string> = []
  @Replicated({ ...SETTINGS, name: "Till" })
  class NewTill {
    @Command()
    open(): void {
      events.push("replayed")
    }
  }
  const group = await upgradeTo(NewTill, Order)
  const groups = [0, 1000].map((ms) =>
    surveyedAfter(() => sleep(ms).then(() => events.push("answered")), group),
  )
  await warningsOf(() => runGate(groups, GATE))
  expect(events.join(" ")).toMatch(/^answered answered( replayed)+$/)
})

it("does not say that a failed read of the gate may have taken effect", async () => {
  const lost = new LogUnavailable(
    "n0",
    "timeout",
    "Check the NATS server logs.",
    "The request may have taken effect.",
  )
  const group = surveyedAfter(() => Promise.reject(lost), await upgradeTo(Till, Order))
  await expect(warningsOf(() => runGate([group], GATE))).rejects.toThrow(
    /^could not compare the new build with the running one: cannot use NATS at n0 \(timeout\)\. Nothing was changed\.$/,
  )
})

it("names every method that differs in the gate's advice", async () => {
  @Replicated({ ...SETTINGS, name: "Till" })
  class NewTill {
    @Command()
    open(): string {
      return "opened"
    }

    @Command()
    close(): string {
      return "closed"
    }
  }
  const group = surveyedAfter(async () => {}, await upgradeTo(NewTill, Order))
  using _ = setInterval(() => void Promise.allSettled([till.open(), till.close()]), 100)
  await expect(warningsOf(() => runGate([group], { ...GATE, watchMs: 60_000 }))).rejects.toMatchObject({
    next: expect.stringContaining("add --accept Till.open --accept Till.close."),
  })
})
