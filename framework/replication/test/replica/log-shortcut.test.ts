import { Command, Replicated } from "@lockstep/actor"
import { digest, ReplicaId } from "@lockstep/core"
import {
  type AnyReplicaOptions,
  erasureCoded,
  primaryBackup,
  type ReplicationMode,
  stateMachine,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../counter.ts"
import { Cluster } from "../harness/cluster.ts"

const LATE = ReplicaId("r2")
const coded = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})

function grow(group: Cluster, calls = 40): void {
  for (let i = 0; i < calls; i++) {
    group.call("add", "a", 1)
    group.advance(500)
  }
}

/** Returns a group with a long log, in which `LATE` has stopped early. */
function leftBehind(mode: ReplicationMode, options: Partial<AnyReplicaOptions> = {}): Cluster {
  const group = new Cluster(mode, { checkpointEveryBatches: 3 })
  group.advance(2000)
  grow(group, 4)
  const { applied: seq, chain } = group.replica(LATE).status
  group.stop(LATE)
  group.advance(5000)
  grow(group)
  group.node(LATE).options = { replayBytesMin: 0, before: { seq, chain }, ...options }
  return group
}

/** Starts `LATE`, and returns the position that it has applied after each of its steps. */
function startLate(group: Cluster, afterStart = (): void => undefined): ReadonlyArray<number> {
  const [node, positions] = [group.node(LATE), new Set<number>()]
  const step = node.step.bind(node)
  node.step = (input, now) => {
    if (input._tag !== "Entries" || input.entries.length === 1) return step(input, now)
    const { protocol } = node
    for (const entry of input.entries) {
      const outputs = step({ _tag: "Entries", entries: [entry] }, now)
      positions.add(node.protocol?.status.applied ?? 0)
      if (node.protocol !== protocol || outputs.some(({ _tag }) => _tag === "Reattach")) break
    }
    return []
  }
  group.restart(LATE)
  afterStart()
  group.advance(12_000)
  return [...positions]
}

function expectCaughtUp(group: Cluster): void {
  const { status } = group.replica(LATE)
  expect(status).toMatchObject({ halted: undefined, caughtUp: true })
  expect(status.stateDigest()).toBe(group.replica(ReplicaId("r0")).status.stateDigest())
  expect(group.seen.waits).toEqual([])
}

describe.each<readonly [string, ReplicationMode]>([
  ["state machine", byzantine],
  ["erasure-coded state machine", coded],
  ["primary-backup", primaryBackup({ replication: "semi-synchronous", replicas: 3, acknowledgements: 1 })],
])("a replica that starts far behind (%s)", (_, mode) => {
  it.each(["an old", "no"])("skips the middle of the log if it has %s checkpoint", (kept) => {
    const group = leftBehind(mode)
    if (kept === "no") {
      group.node(LATE).lose()
      group.node(LATE).options = { replayBytesMin: 0 }
    }
    const middle = Math.floor(group.log.entries.length / 2)
    expect(startLate(group)).not.toContain(middle)
    expectCaughtUp(group)
  })

  it("replays a log that is smaller than its own state", () => {
    const group = leftBehind(mode, { replayBytesMin: 1e9 })
    const middle = Math.floor(group.log.entries.length / 2)
    expect(startLate(group)).toContain(middle)
    expectCaughtUp(group)
  })

  it("replays the log if no peer answers", () => {
    const group = leftBehind(mode)
    for (const peer of group.names) if (peer !== LATE) group.stop(peer)
    const end = group.log.entries.length
    expect(startLate(group)).toEqual(expect.arrayContaining([Math.floor(end / 2), end]))
    expect(group.seen.installed).toBe(0)
  })

  it("still reports that the log has changed since it last ran", () => {
    const group = leftBehind(mode)
    const node = group.node(LATE)
    node.options = {
      ...node.options,
      before: { seq: node.options.before?.seq ?? NaN, chain: digest("lost") },
    }
    startLate(group)
    expect(group.seen.halts).toContainEqual(
      expect.objectContaining({
        replica: LATE,
        report: expect.objectContaining({ reason: "log-rewritten" }),
      }),
    )
  })
})

describe("a state machine's replica that starts far behind", () => {
  it("replays the log at once if its peers have lost their checkpoints", () => {
    const group = leftBehind(byzantine)
    for (const peer of group.names) if (peer !== LATE) group.node(peer).lose()
    for (const peer of group.names) if (peer !== LATE) group.start(peer)
    for (const peer of group.names) group.node(peer).disk.checkpoints.manifest = () => undefined
    group.start(LATE)
    group.advance(3000)
    expectCaughtUp(group)
    expect(group.seen.requests).not.toEqual([])
  })

  it("installs no checkpoint that only a liar serves, and replays the log", () => {
    const group = leftBehind(byzantine)
    const liar = group.node(ReplicaId("r1")).disk.checkpoints
    liar.bucket = () => new Map()
    group.node(ReplicaId("r0")).disk.checkpoints.manifest = () => undefined
    startLate(group)
    expectCaughtUp(group)
    expect(group.seen.installed).toBe(0)
  })

  it("replays the log after a position at which there is no checkpoint", () => {
    const group = leftBehind(byzantine)
    const middle = Math.floor(group.log.entries.length / 2)
    expect(startLate(group, () => void group.step(LATE, { _tag: "Located", seq: 1e6 }))).toContain(middle)
    expectCaughtUp(group)
  })

  it("fetches no checkpoint that its classes cannot read", () => {
    @Replicated({ name: "Other", version: 1, mode: byzantine })
    class Other {
      @Command()
      run(): void {}
    }
    const group = leftBehind(byzantine)
    group.node(LATE).lose()
    group.start(LATE, { actors: [Other] })
    group.advance(3000)
    expect(group.seen.requests.map(({ _tag }) => _tag)).toEqual(["Manifest", "Manifest"])
    expect(group.seen.halts[0]).toMatchObject({ replica: LATE, report: { reason: "state-diverged" } })
  })
})
