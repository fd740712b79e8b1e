import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { STATE_MACHINE_ENTRIES, stateMachine } from "../../../src/index.ts"
import { Cluster } from "../../harness/cluster.ts"

const MIB = 1024 * 1024
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

@Replicated({ name: "Board", version: 1, mode, messaging: true })
class Board {
  text = ""
  pixels = new Uint8Array()
  lines: Array<string> = []

  @Command()
  write(bytes: number): void {
    this.text = "x".repeat(bytes)
  }

  @Command()
  paint(bytes: number): void {
    this.pixels = new Uint8Array(bytes)
  }

  @Command()
  append(bytes: number): void {
    while (this.lines.length < 300) this.lines.push("")
    this.lines.push("x".repeat(bytes))
  }

  @Command({ transaction: "group" })
  writeCopy(bytes: number, context: ActorContext): void {
    context.call(Board, `copy of ${context.key}`).write(bytes)
  }

  @Query()
  length(): number {
    return this.text.length
  }
}

/** Starts a group whose replicas have memory for actors of these sizes, in MiB. */
function startGroup(...memory: ReadonlyArray<number>): Cluster {
  const group = new Cluster(mode, { actors: [Board], checkpointEveryBatches: 1000 })
  for (const [index, name] of group.names.entries()) {
    group.node(name).options = { actorBytesMax: (memory[index] ?? 1) * MIB }
    group.restart(name)
  }
  group.advance(1000)
  return group
}

/** Calls that many boards at once, or one after another. */
function callAll(
  group: Cluster,
  count: number,
  how: "at once" | "in turn",
  member: string,
  ...args: Array<number>
) {
  const calls = Array.from({ length: count }, (_, i) => {
    const call = group.call(member, `b${i}`, ...args)
    if (how === "in turn") group.run()
    return call
  })
  group.advance(2000)
  expect(calls.filter(({ outcome }) => outcome?._tag !== "Returned")).toEqual([])
}

/** Returns the number of checkpoints, each of which all replicas must have attested alike. */
function checkpointsOf(group: Cluster): number {
  const attested = group.log.entries
    .map((entry) => STATE_MACHINE_ENTRIES.read(entry))
    .filter((envelope) => envelope?._tag === "Attestation")
  const checkpoints = Map.groupBy(attested, ({ seq, state }) => `${seq} ${state}`)
  for (const ones of checkpoints.values()) expect(new Set(ones.map(({ replica }) => replica)).size).toBe(3)
  return checkpoints.size
}

describe("the actors that a state machine changes between two checkpoints", () => {
  it.each(["write", "paint", "append", "writeCopy"])(
    "take 16 MiB where one batch builds them by %s",
    (member) => {
      const group = startGroup()
      callAll(group, 70, "at once", member, MIB)
      expect(checkpointsOf(group)).toBe(4)
    },
  )

  it("count with the growth of a large field", () => {
    const group = startGroup()
    callAll(group, 20, "at once", "append", 1)
    callAll(group, 20, "at once", "append", MIB)
    expect(checkpointsOf(group)).toBe(1)
  })

  it("count with their stored size, whether a replica has kept them, evicted them or restarted", () => {
    const group = startGroup(1, 200, 200)
    callAll(group, 32, "at once", "write", MIB)
    group.restart(R2)
    group.advance(1000)
    callAll(group, 32, "at once", "length")
    expect(checkpointsOf(group)).toBe(4)
  })

  it("count once, however often they are called, and with at most 2 MiB", () => {
    const group = startGroup()
    for (let i = 0; i < 5; i++) callAll(group, 2, "in turn", "write", 10 * MIB)
    expect(checkpointsOf(group)).toBe(0)
  })

  it.each([
    { memory: [100, 100, 100], checkpoints: 0 },
    { memory: [100, 30, 100], checkpoints: 2 },
  ])("may take what the smallest of the voters with $memory MiB can hold", ({ memory, checkpoints }) => {
    const group = startGroup(...memory)
    callAll(group, 70, "in turn", "write", MIB)
    expect(checkpointsOf(group)).toBe(checkpoints)
  })

  it("take only 16 MiB while a voter's memory is low", () => {
    const group = startGroup(100, 100, 100)
    group.node(R1).options = { actorBytesMax: 100 * MIB, actorHeadroom: () => 1000 }
    group.restart(R1)
    callAll(group, 35, "in turn", "write", MIB)
    expect(checkpointsOf(group)).toBe(2)
  })

  it("take no more because a caller or a standby says so", () => {
    const group = startGroup()
    const statementOf = (replica: ReplicaId) =>
      STATE_MACHINE_ENTRIES.encode("ChangeAllowance", { replica, bytes: 1000 * MIB })
    group.put(statementOf(R0), "client.r0")
    group.put(statementOf(ReplicaId("standby")), "replica.standby")
    group.put(statementOf(R1), "replica.standby")
    callAll(group, 16, "at once", "write", MIB)
    expect(checkpointsOf(group)).toBe(1)
  })
})
