import type { ReplicationMode } from "@lockstep/replication"
import { type ActorClass, Command, lastWriteWins, leaderless, Replicated, stateMachine } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { HostGroup, type HostGroupOptions } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"
import { walletIn } from "./wallet.ts"

vi.setConfig({ testTimeout: 20_000 })

let server: Server
let groups = 0
beforeAll(async () => {
  server = await startServer()
})
afterAll(() => server.stop())

const BYZANTINE = stateMachine({ faults: 1, faultModel: "byzantine" })
const CRASH = stateMachine({ faults: 1, faultModel: "crash" })
/** For calls that are expected to time out. */
const SHORT_DEADLINE = { limits: { deadlineMs: 400 } }

function start(mode: ReplicationMode, options: HostGroupOptions = {}): Promise<HostGroup> {
  return HostGroup.start([walletIn(mode)], {
    server,
    group: `g${groups++}`,
    disks: mode.kind !== "state-machine",
    ...options,
  })
}

function bellIn(mode: ReplicationMode, name: string): ActorClass<{ ring(): number }> {
  @Replicated({ name, version: 1, mode })
  class Bell {
    rings = 0

    @Command()
    ring(): number {
      return ++this.rings
    }
  }
  return Bell
}

function quorums(n: number, r: number, w: number): ReplicationMode {
  return leaderless({ n, r, w, conflicts: lastWriteWins() })
}

describe.each(FOUR_MODES)("a %s group", (_, mode) => {
  const others = [CRASH, quorums(2, 1, 2), ...FOUR_MODES.map(([, other]) => other)].filter(
    ({ kind, replicas }) => kind !== mode.kind && replicas <= mode.replicas,
  )
  const refusal = ({ kind }: ReplicationMode): RegExp =>
    new RegExp(
      `conformance/Wallet: this class uses the replication mode ${kind}, but group g\\d+ hosts only ${mode.kind}`,
    )

  it("names a mode, class or method that it does not host, and the client stays usable", async () => {
    await using group = await start(mode)
    await using client = await group.connect()
    for (const other of others)
      await expect(async () => client.actor(walletIn(other), "a").deposit(1n)).rejects.toThrow(refusal(other))
    for (const name of ["conformance/Bell", "conformance/Wallet"])
      await expect(client.actor(bellIn(mode, name), "a").ring()).rejects.toThrow(`hosts no ${name}/ring`)
    expect(await client.actor(walletIn(mode), "a").deposit(5n)).toBe(5n)
  })
})

describe("a caller whose class declares the crash fault model", () => {
  const Copy = walletIn(CRASH)
  const withWrongR0 = (stated: ReplicationMode): HostGroupOptions => ({
    hosting: (replica) => ({
      build: "one",
      ...(replica === "r0" && { actors: [walletIn(stated, { miscountsBy: 1n })] }),
    }),
  })

  it("outvotes a faulty replica that also declares the crash model", async () => {
    await using group = await start(BYZANTINE, withWrongR0(CRASH))
    await using client = await group.connect()
    for (let i = 0; i < 10; i++) expect(await client.actor(Copy, "a").balance()).toBe(0n)
    await group.stop("r1")
    await using late = await group.connect(SHORT_DEADLINE)
    await expect(late.actor(Copy, "a").balance()).rejects.toMatchObject({ needed: 2 })
  })

  it("needs the group's quorum even if no replica was running when it connected", async () => {
    await using group = await start(BYZANTINE, withWrongR0(BYZANTINE))
    await group.stopAll()
    await using client = await group.connect(SHORT_DEADLINE)
    await group.startAll()
    await Promise.all([group.stop("r1"), group.stop("r2")])
    await expect(client.actor(Copy, "a").balance()).rejects.toMatchObject({ name: "NoQuorum", needed: 2 })
  })

  it("is served by the last replica of a group that also declares the crash model", async () => {
    await using group = await start(stateMachine({ faults: 2, faultModel: "crash" }))
    await Promise.all([group.stop("r1"), group.stop("r2")])
    await using client = await group.connect()
    expect(await client.actor(Copy, "a").deposit(1n)).toBe(1n)
  })
})

describe("a caller of a leaderless group", () => {
  it("uses the group's read quorum unless the call asks for a smaller one", async () => {
    await using group = await start(quorums(3, 3, 1))
    const Copy = walletIn(quorums(3, 1, 3))
    await group.stop("r2")
    await using impatient = await group.connect(SHORT_DEADLINE)
    await expect(impatient.actor(Copy, "a").balance()).rejects.toMatchObject({ name: "NoQuorum", needed: 3 })
    await using client = await group.connect()
    expect(await client.actor(Copy, "a", { r: 1 }).balance()).toBe(0n)
    expect(() => client.actor(Copy, "a", { reads: "linearizable" })).toThrow(
      "in this group: the replicas run a replication mode that offers only eventual reads",
    )
  })

  it("learns the contract, including an added class, from replicas that start after its calls", async () => {
    const mode = quorums(3, 2, 2)
    await using group = await start(mode)
    await using before = await group.connect()
    await group.stopAll()
    await using client = await group.connect()
    const wrong = client.actor(walletIn(CRASH), "a").deposit(1n).catch(String)
    const Copy = bellIn(quorums(1, 1, 1), "Bell")
    const rung = client.actor(Copy, "a").ring()
    for (const name of group.names)
      await group.start(name, { actors: [walletIn(mode), bellIn(mode, "Bell")] })
    expect(await wrong).toContain("hosts only leaderless")
    expect(await rung).toBe(1)
    expect(await before.actor(Copy, "a").ring()).toBe(2)
  })
})
