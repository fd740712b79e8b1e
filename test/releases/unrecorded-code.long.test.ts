import { writeFileSync } from "node:fs"
import type { ActorClass } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { buildPackage, PACKAGE } from "../package.ts"
import { buildEarlierPackage } from "./earlier-package.ts"
import { type Hosting, Project, REPLICAS, type Replicas } from "./project.ts"

// 0.3.0 has recorded no code for a state machine with erasure coding, or without data directories.

await buildPackage()
const PREVIOUS = await buildEarlierPackage("d484efd3")

const CODED = "checkpoints: erasureCoded({ data: 2, parity: 1 })"
const UNSIGNED: Partial<Hosting> = {
  accept: ["unverified-sync-interval", "single-copy-log"],
  create: { replicas: REPLICAS },
}

const unsignedIn = (project: Project, name: string) => ({
  ...UNSIGNED,
  dataDir: project.path(`data/${name}`),
})

function writeAccount(project: Project, settings: string, fee: number): void {
  writeFileSync(
    project.path("actors.js"),
    `import { Command, erasureCoded, Replicated, stateMachine } from "lockstep"
    export class Account {
      cents = 100
      pay() { return (this.cents -= 10 + ${fee}) }
    }
    Command()(Account.prototype, "pay", Object.getOwnPropertyDescriptor(Account.prototype, "pay"))
    const mode = stateMachine({ faults: 1, faultModel: "byzantine", ${settings} })
    Replicated({ name: "Account", version: 1, mode })(Account)
    export const actors = [Account]`,
  )
}

function start(project: Project, replica: string, options: Partial<Hosting>): Replicas {
  return project.startReplicas([{ actors: ["actors"], group: "bank", replica, wait: {}, ...options }])
}

/** Pays with the callers of the previous release. */
async function pay(project: Project, login = {}): Promise<number> {
  const { Account }: { Account: ActorClass<{ pay(): number }> } = project.require("./actors.js")
  return await (await project.connect({ group: "bank", ...login })).actor(Account, "ada").pay()
}

/** Resolves to the reason for which a replica that is not ready waits for the code of earlier calls. */
function doubtOf(replicas: Replicas): Promise<string | undefined> {
  return vi.waitFor(
    async () => {
      const [report] = await replicas.reports()
      const waits = expect.stringContaining("has not recorded the code")
      expect(report).toMatchObject({ isReady: false, partitions: [{ waits }] })
      return report?.partitions[0]?.waits
    },
    { timeout: 60_000, interval: 100 },
  )
}

describe.each([
  ["erasure coding", CODED, true],
  ["no data directories", "", false],
])("a group of 0.3.0 with %s", { timeout: 300_000 }, (_, settings, hasFolders) => {
  async function startPrevious(previous: Project, today: Project) {
    await previous.startServer()
    today.servers = previous.servers
    writeAccount(previous, settings, 1)
    const optionsOf = (name: string) => (hasFolders ? unsignedIn(today, name) : UNSIGNED)
    const running = new Map(REPLICAS.map((name) => [name, start(previous, name, optionsOf(name))]))
    await Promise.all([...running.values()].map((one) => one.ready()))
    expect(await pay(previous)).toBe(89)
    return running
  }

  it("is upgraded unaided with the same classes, and keeps serving", async () => {
    await using previous = new Project(PREVIOUS)
    await using today = new Project(PACKAGE)
    const running = await startPrevious(previous, today)
    writeAccount(today, settings, 1)
    const balances = []
    for (const [name, old] of running) {
      await old.end("SIGTERM")
      await start(today, name, unsignedIn(today, name)).ready()
      balances.push(await pay(previous))
    }
    expect(balances).toEqual([78, 67, 56])
  })

  it("keeps its results if the upgrade brings other classes, even if it goes on past a waiting replica", async () => {
    await using previous = new Project(PREVIOUS)
    await using today = new Project(PACKAGE)
    const running = await startPrevious(previous, today)
    writeAccount(today, settings, 5)
    for (const [name, old] of running) {
      await old.end("SIGTERM")
      running.set(name, start(today, name, unsignedIn(today, name)))
      expect(await doubtOf(running.get(name)!)).toContain("running replicas have other")
    }
    await Promise.all([...running.values()].map((one) => one.end("SIGTERM")))
    writeAccount(today, settings, 1)
    for (const name of REPLICAS) start(today, name, unsignedIn(today, name))
    expect(await pay(previous)).toBe(78)
  })

  it("waits after a full stop if the classes read variables", async () => {
    await using previous = new Project(PREVIOUS)
    await using today = new Project(PACKAGE)
    const running = await startPrevious(previous, today)
    await Promise.all([...running.values()].map((one) => one.end("SIGKILL")))
    writeAccount(today, settings, 1)
    for (const one of REPLICAS.map((name) =>
      start(today, name, { ...unsignedIn(today, name), env: { FEE: "5" } }),
    ))
      expect(await doubtOf(one)).toContain("values of FEE")
  })
})

it("a signed group of 0.3.0 with erasure coding waits until its operator accepts the code", async () => {
  await using previous = new Project(PREVIOUS)
  await using today = new Project(PACKAGE)
  for (const project of [previous, today]) writeAccount(project, CODED, 1)
  await today.startCluster({ group: "bank", callers: ["app"] })
  previous.servers = today.servers
  const keyOf = (holder: string) => ({ keyFile: today.path(`keys/${holder}.key`) })
  const startAll = (project: Project, ...accept: Hosting["accept"] & {}) =>
    REPLICAS.map((name) =>
      start(project, name, {
        ...keyOf(`replica-${name}`),
        dataDir: today.path(`data/${name}`),
        accept: ["unverified-sync-interval", ...accept],
      }),
    )
  const old = startAll(previous)
  const { createGroup }: typeof import("lockstep/admin") = previous.require("lockstep/admin")
  const log = { copies: 3, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  const group = { servers: today.servers, group: "bank", replicas: REPLICAS, log, signed: true }
  await vi.waitFor(() => createGroup({ ...group, ...keyOf("operator") }), { timeout: 120_000 })
  expect(await pay(previous, keyOf("caller-app"))).toBe(89)
  await Promise.all(old.map((one) => one.end("SIGKILL")))

  const waiting = startAll(today)
  for (const one of waiting) expect(await doubtOf(one)).toContain("unrecorded-code")
  await Promise.all(waiting.map((one) => one.end("SIGTERM")))

  const accepting = startAll(today, "unrecorded-code")
  await Promise.all(accepting.map((one) => one.ready()))
  expect(await pay(previous, keyOf("caller-app"))).toBe(78)
  await Promise.all(accepting.map((one) => one.end("SIGTERM")))

  startAll(today)
  expect(await pay(previous, keyOf("caller-app"))).toBe(67)
}, 400_000)
