import { describe, expect, it, vi } from "vitest"
import { buildPackage, PACKAGE } from "../package.ts"
import { type Class, classesOf, settle, writeClasses } from "./archive.ts"
import { buildEarlierPackage } from "./earlier-package.ts"
import { Project, REPLICAS, type Replicas } from "./project.ts"

// Only the previous release may run beside today's. These tests run the real 0.2.0, which is one release too old,
// and the real 0.3.0.

await buildPackage()
const OUTDATED = await buildEarlierPackage("dda75853")
const PREVIOUS = await buildEarlierPackage("d484efd3")

const soon = { timeout: 60_000, interval: 100 }

/** An argument whose keys 0.2.0 would sort, and whose Buffer it would turn into a Uint8Array. */
const NOTE = { z: 1, a: Buffer.from([2, 3]) }
const NOTE_IN_STATE = "Object(z: 1, a: Buffer(2, 3))"

describe.each([
  { mode: "stateMachine", path: ["signed", "shop"], reads: "eventual", needsTwo: true },
  { mode: "primaryBackup", path: ["signed", "bank"], reads: { maxStalenessMs: 60_000 }, needsTwo: true },
  { mode: "multiMaster", path: ["modes", "sites"], reads: "eventual", needsTwo: false },
  { mode: "leaderless", path: ["modes", "quorums"], reads: "eventual", needsTwo: true },
] as const)("$mode", ({ mode, path, reads, needsTwo }) => {
  it("serves clients of both versions at each step of a rolling upgrade from 0.3.0", async () => {
    await using today = new Version(PACKAGE, path)
    await using previous = new Version(PREVIOUS, path, today.path("data"))
    await today.startServer()
    previous.servers = today.servers
    const running = REPLICAS.map((replica) => previous.start(replica))
    await Promise.all(running.map((one) => one.ready()))
    let total = 0
    for (const [index, replica] of REPLICAS.entries()) {
      await running[index]?.end("SIGTERM")
      await today.start(replica).ready()
      for (const version of [previous, today]) {
        const client = await version.client()
        expect(await settle(client, client.actor(version.Class, "a").add(1, "note"))).toBe(++total)
        if (mode === "multiMaster") await client.converged()
      }
    }
  })

  it("refuses every call of a client of 0.2.0, and executes none", async () => {
    await using today = new Version(PACKAGE, path)
    await using old = new Version(OUTDATED, path)
    await today.startServer()
    old.servers = today.servers
    await today.start(...REPLICAS).ready()
    const [client, outdated] = [await today.client(), await old.client(30_000)]
    const actor = client.actor(today.Class, "a")
    await settle(client, actor.add(1, NOTE))
    const hasEvents = "announce" in today.Class.prototype
    if (hasEvents) await settle(client, actor.announce(1))
    const before = await actor.state()

    const subscribe = () => outdated.events(old.Class, { after: "oldest" })[Symbol.asyncIterator]().next()
    const message = expect.stringContaining("Upgrade the caller")
    const refusal = { name: "InvalidArgument", message }
    expect({
      command: await outcomeOf(outdated.actor(old.Class, "a").add(2, "old")),
      query: await outcomeOf(outdated.actor(old.Class, "a").state()),
      staleRead: await outcomeOf(outdated.actor(old.Class, "a", { reads }).state()),
      subscription: hasEvents && (await outcomeOf(subscribe())),
    }).toMatchObject({
      command: refusal,
      query: refusal,
      staleRead: refusal,
      subscription: hasEvents && { message },
    })
    if (mode === "multiMaster") await client.converged()
    expect(await actor.state()).toEqual(before)
  })

  it("treats a replica that was left at 0.2.0 as down", async () => {
    await using today = new Version(PACKAGE, path)
    await using old = new Version(OUTDATED, path, today.path("data"))
    await today.startServer()
    old.servers = today.servers
    await writeAndStop(old)
    const [r1, r2] = [today.start("r1"), today.start("r2")]
    await Promise.all([r1.ready(), r2.ready()])
    const r0 = old.start("r0")
    const outdated = { event: "outdated-replica", peer: "r0" }
    // In a state machine, the log's active build already keeps the replica from executing.
    if (mode === "stateMachine") await expectEvent([r0], { event: "waits" })
    // A backup talks only to the primary, which may be either replica.
    else if (mode === "primaryBackup") await expectEvent([r1, r2], outdated)
    else for (const peer of [r1, r2]) await expectEvent([peer], outdated)

    // Each client of a merging mode chooses its own replica, so several clients call.
    for (const key of ["a", "b", "c", "d", "e", "f"]) {
      const client = await today.client()
      expect(await settle(client, client.actor(today.Class, key).add(2, NOTE))).toBe(key === "a" ? 3 : 2)
      expect((await client.actor(today.Class, key).state())["notes"]).toContain(NOTE_IN_STATE)
    }
    for (const { primary, inSync } of await termsOf(r1, r2)) expect([primary, ...inSync]).not.toContain("r0")

    const impatient = await today.client(5000)
    const failure = {
      name: expect.stringMatching(/^(NoQuorum|NotEnoughReplicas|OutcomeUnknown|Overloaded)$/),
    }
    await r2.end("SIGKILL")
    const withOne = needsTwo ? [await outcomeOf(impatient.actor(today.Class, "g").add(1, "g"))] : []
    expect(withOne).toMatchObject(withOne.map(() => failure))
    await r1.end("SIGKILL")
    const actor = impatient.actor(today.Class, "a")
    const stale = impatient.actor(today.Class, "a", { reads })
    const calls = [actor.add(1, "plain"), actor.add(1, NOTE), actor.state(), stale.state()]
    expect(await Promise.all(calls.map(outcomeOf))).toMatchObject(calls.map(() => failure))
    for (const { primary } of await termsOf(r0)) expect(primary).not.toBe("r0")
  })
})

/** Runs the whole group on 0.2.0 first, so that the replica which is left behind has data and a vote. */
async function writeAndStop(old: Version): Promise<void> {
  const [r0, others] = [old.start("r0"), old.start("r1", "r2")]
  await Promise.all([r0.ready(), others.ready()])
  const client = await old.client()
  await settle(client, client.actor(old.Class, "a").add(1, "old"))
  if (old.group === "sites") await client.converged()
  // If r0 stopped last, it could be the only replica that may become primary.
  await r0.end("SIGTERM")
  await settle(client, client.actor(old.Class, "z").add(1, "old"))
  await old.closeClients()
  await others.end("SIGTERM")
}

/** Waits until one of these replicas has emitted the event. */
function expectEvent(all: ReadonlyArray<Replicas>, event: object): Promise<void> {
  return vi.waitFor(async () => {
    const reports = await Promise.all(all.map((replicas) => replicas.reports()))
    expect(reports.flat().flatMap(({ events }) => events)).toContainEqual(expect.objectContaining(event))
  }, soon)
}

/** Returns the term that each replica sees, if the mode has a primary. */
async function termsOf(...all: ReadonlyArray<Replicas>) {
  const reports = await Promise.all(all.map((replicas) => replicas.reports()))
  return reports.flat().flatMap(({ partitions }) => partitions[0]?.term ?? [])
}

function outcomeOf(call: Promise<unknown>): Promise<object> {
  return call.then(
    (result) => ({ result }),
    ({ name, message }: Error) => ({ name, message }),
  )
}

/** One group's class under one version of Lockstep. */
class Version extends Project {
  readonly group: string
  readonly Class: Class
  readonly #path: ReadonlyArray<string>
  readonly #data: string

  constructor(checkout: string, path: readonly ["modes" | "signed", string], data = "data") {
    super(checkout)
    writeClasses(this, "0.2.0")
    this.group = path[1]
    this.Class = (classesOf(this)[path[0]][path[1]] ?? []).at(0)!
    this.#path = path
    this.#data = data
  }

  start(...replicas: ReadonlyArray<string>): Replicas {
    return this.startReplicas(
      replicas.map((replica) => ({
        replica,
        group: this.group,
        actors: this.#path,
        dataDir: `${this.#data}/${replica}`,
        create: { replicas: REPLICAS },
        accept: ["single-copy-log", "unverified-sync-interval"],
        wait: {},
      })),
    )
  }

  client(deadlineMs = 90_000) {
    return this.connect({ group: this.group, limits: { deadlineMs } })
  }
}
