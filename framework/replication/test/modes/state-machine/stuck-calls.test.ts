import {
  type ActorContext,
  Command,
  Query,
  Replicated,
  Workflow,
  type WorkflowContext,
  defineActors,
} from "@lockstep/actor"
import { CLIENT_CAPABILITY_MARKS, CORE_ENTRIES, Epoch, OPERATOR_SOURCE, ReplicaId } from "@lockstep/core"
import {
  encodeLift,
  encodeSkip,
  type ReplicaOutput,
  type RunningExecution,
  STATE_MACHINE_ENTRIES,
  type StuckRecord,
  type Execution,
  CandidateBuildVerifier,
  type BuildVerifierInput,
  transferRepliesTo,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import type { Node } from "../../harness/node.ts"
import { Disk } from "../../harness/disk.ts"

@Replicated({ name: "Report", version: 1, mode: byzantine, messaging: true })
class Report {
  pages = 0

  @Command()
  add(): number {
    return ++this.pages
  }

  /** The tests decide how long this method takes. */
  @Command()
  render(): number {
    return (this.pages += 100)
  }

  @Command()
  plan(context: ActorContext): void {
    context.send(Report, context.key, { after: 1000 }).render()
  }

  @Workflow()
  *publish(context: WorkflowContext) {
    yield* context.sleep(1000)
  }

  @Query()
  get(): number {
    return this.pages
  }
}

const [r0, r1, r2, r3] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2"), ReplicaId("r3")]
const STUCK = { _tag: "Refused", reason: "Stuck" }

class ProcessEnded extends Error {}

/** Returns a group with a watchdog and a supervisor. `costOf` gives an execution's time in multiples of the limit. */
function watchedGroup(costOf: (running: RunningExecution, replica: ReplicaId) => number) {
  const records = new Map<ReplicaId, ReadonlyArray<StuckRecord>>()
  const skips = new Map<ReplicaId, ReadonlyArray<Execution>>()
  const deaths: Array<ReplicaId> = []
  const machines = { costOf, isLimitRaised: false }
  class WatchedCluster extends Cluster {
    override options(node: Node) {
      const begin = (running: RunningExecution): void => {
        if (machines.isLimitRaised || machines.costOf(running, node.name) <= 2 ** running.round) return
        const { seq, index, type, key, member, round, provenFrom } = running
        const record = {
          seq,
          index,
          type,
          key,
          member,
          round,
          provenFrom,
          stack: "at render",
          isOutdated: false,
        }
        records.set(node.name, [{ ...record, cause: "time" }])
        throw new ProcessEnded(node.name)
      }
      const own = Array.from(records.get(node.name) ?? [], (one) => ({
        ...one,
        isOutdated: machines.isLimitRaised,
      }))
      const watch = { begin, end: () => undefined }
      return { ...super.options(node), watchdog: { watch, records: own, skipped: skips.get(node.name) } }
    }

    override carryOut(node: Node, output: ReplicaOutput): void {
      if (output._tag === "ForgetStuck") {
        skips.set(node.name, output.skipped)
        return void records.delete(node.name)
      }
      super.carryOut(node, output)
      if (output._tag === "Append") node.inbox.push({ _tag: "Appended", seq: this.log.entries.length })
    }

    override run(): void {
      for (;;)
        try {
          return super.run([...this.nodes.keys()])
        } catch (cause) {
          if (!(cause instanceof ProcessEnded)) throw cause
          deaths.push(ReplicaId(cause.message))
          this.restart(ReplicaId(cause.message))
        }
    }

    /** Lets time pass until the call has its result. */
    settle(call: Call): Call {
      for (let left = 10; left > 0 && call.settled === 0; left--) this.advance(500)
      return call
    }

    get stuck() {
      return this.replica(r0).status.stuck
    }
  }
  const group = new WatchedCluster(byzantine, {
    actors: [Report],
    checkpointEveryBatches: 1000,
    limits: { deadlineMs: 600_000 },
  })
  group.renewClient(undefined, `test--${CLIENT_CAPABILITY_MARKS}`)
  group.advance(500)
  expect(value(group.call("add", "a"))).toBe(1)
  return { group, deaths, machines }
}

const endless = ({ member }: RunningExecution): number => (member === "render" ? Infinity : 0)

describe("a call that never ends", () => {
  it("is skipped once every voter is stuck, and changes nothing", () => {
    const { group, deaths } = watchedGroup(endless)
    expect(group.settle(group.call("render", "a")).outcome).toMatchObject(STUCK)
    expect([value(group.call("get", "a")), deaths.toSorted()]).toEqual([1, [r0, r1, r2]])
  })

  it("puts its method into quarantine, until the period ends or an operator lifts it", () => {
    const { group, machines } = watchedGroup(endless)
    group.settle(group.call("render", "a"))
    machines.costOf = () => 0
    expect(group.call("render", "a").outcome).toMatchObject(STUCK)
    expect(value(group.call("render", "b"))).toBe(100)
    group.log.aheadMs = 600_000
    expect(value(group.call("render", "a"))).toBe(101)
    const { length } = group.log.entries
    machines.costOf = (running) => (running.seq > length ? endless(running) : 0)
    group.settle(group.call("render", "a"))
    machines.costOf = () => 0
    expect(group.call("render", "b").outcome).toMatchObject(STUCK)
    group.put(encodeLift(), OPERATOR_SOURCE)
    expect(value(group.call("render", "b"))).toBe(200)
  })

  it("ends each process only twice for 100 such calls in one batch", () => {
    const { group, deaths } = watchedGroup(endless)
    const bad = Array.from({ length: 100 }, (_, i) => group.client.issue("render", `k${i}`))
    expect(value(group.settle(group.call("add", "a")))).toBe(2)
    expect(bad.map(({ outcome }) => outcome)).toMatchObject(bad.map(() => STUCK))
    expect(deaths).toHaveLength(6)
  })

  it("waits for the operator while a voter is down, which later reads ahead for the verdict", () => {
    const { group, deaths } = watchedGroup(endless)
    group.stop(r2)
    const call = group.settle(group.call("render", "a"))
    expect([call.settled, group.stuck]).toMatchObject([
      0,
      { member: "render", missing: [r2], stack: "at render" },
    ])
    group.put(encodeSkip(group.stuck ?? { seq: 0, index: 0 }), OPERATOR_SOURCE)
    expect(group.settle(call).outcome).toMatchObject(STUCK)
    group.start(r2)
    expect([group.replica(r2).status.caughtUp, deaths]).toEqual([true, [r0, r1]])
  })

  it("needs the statements of a voter that has joined and of one that has left since its entry", () => {
    const { group } = watchedGroup(endless)
    group.stop(r2)
    const call = group.settle(group.call("render", "a"))
    group.put(
      CORE_ENTRIES.encode("Reconfiguration", {
        roster: { epoch: Epoch(2), voters: [r0, r1, r3], standbys: [] },
      }),
    )
    expect([group.settle(call).settled, group.stuck?.missing]).toEqual([0, [r2, r3]])
  })

  it("costs one more attempt for a liar that claims to have finished it, however often it does", () => {
    const { group, deaths } = watchedGroup(endless)
    group.stop(r2)
    group.settle(group.call("render", "a"))
    const execution = group.stuck ?? { seq: 0, index: 0 }
    for (let i = 0; i < 3; i++) {
      group.put(STATE_MACHINE_ENTRIES.encode("Finished", { replica: r2, execution }), "replica.r2")
      group.advance(2000)
    }
    expect([deaths.length, group.stuck]).toMatchObject([4, { finished: [r2], missing: [r2] }])
  })

  it("is skipped by the upgrade gate too, although the gate meets the verdict later", () => {
    const { group } = watchedGroup(endless)
    group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
    group.advance(500)
    const before = [...group.log.entries]
    group.settle(group.call("render", "a"))
    const begun: Array<string> = []
    const watch = { begin: ({ member }: RunningExecution) => void begun.push(member), end: () => undefined }
    const options = {
      ...group.options(group.node(r0)),
      replica: ReplicaId("gate"),
      definitions: defineActors([Report]),
    }
    const gate = new CandidateBuildVerifier(
      { ...options, determinism: "guarded", watchdog: { watch, records: undefined } },
      { votes: 2, holders: 2, from: 1, stated: undefined },
    )
    const step = (input: BuildVerifierInput): void => {
      for (const output of gate.step(input))
        if (output._tag === "Request")
          for (const answer of transferRepliesTo(group.node(output.to).disk.checkpoints, output.request))
            step({ _tag: "Answer", from: output.to, answer })
    }
    step({ _tag: "Entries", entries: before })
    step({ _tag: "Tick" })
    group.call("get", "a")
    const { entries } = group.log
    step({ _tag: "Attached", log: { lastSeq: entries.length } })
    for (const entry of entries.slice(gate.status.from - 1)) step({ _tag: "Entries", entries: [entry] })
    expect([gate.status.caughtUp, gate.status.executed, begun]).toEqual([true, 2, ["get"]])
  })

  it("becomes a dead letter if it is a timer", () => {
    const { group } = watchedGroup(endless)
    group.call("plan", "a")
    group.advance(5000)
    const letters = [...(group.replica(r0).status.messaging?.().outbox.deadLetters() ?? [])]
    expect([letters.map(({ code }) => code), value(group.call("get", "a"))]).toEqual([["Stuck"], 1])
  })

  it("suspends its run if it is a workflow's code, which goes on after the quarantine", () => {
    const { group, machines } = watchedGroup(({ member, index }) =>
      member === "publish" && index > 0 ? Infinity : 0,
    )
    const states = () =>
      Array.from(group.replica(r0).status.messaging?.().outbox.runs.unordered() ?? [], ({ state }) => state)
    group.settle(group.call("publish", "a"))
    expect(states()).toEqual(["suspended"])
    machines.costOf = () => 0
    group.log.aheadMs = 700_000
    group.call("add", "b")
    group.advance(3000)
    expect(states()).toEqual(["completed"])
  })
})

describe("a call that is only slow", () => {
  it("is answered if one voter finishes it, because the others try again with twice the time", () => {
    const { group, deaths } = watchedGroup(({ member }, replica) =>
      member === "render" && replica !== r2 ? 1.02 : 0,
    )
    expect([value(group.settle(group.call("render", "a"))), deaths]).toEqual([101, [r0, r1]])
  })

  it("stays skipped on a replica that restarts on a faster machine, and whose server hides the verdict", () => {
    const { group, machines } = watchedGroup(endless)
    const node = group.node(r0)
    const [seq, { disk }] = [group.log.entries.length + 1, node]
    node.disk = new Disk()
    group.settle(group.call("render", "a"))
    machines.costOf = () => 0
    Object.assign(node, { disk, staleLastSeq: seq })
    group.restart(r0)
    node.read(seq)
    const [own, others] = [group.replica(r0).status, group.replica(r1).status]
    expect([own.applied, own.stateDigest()]).toEqual([seq, others.stateDigest()])
  })

  it("is undone from its own disk by a replica that has finished it, if an operator skips it", () => {
    const { group } = watchedGroup((running, replica) => (replica === r2 ? 0 : endless(running)))
    group.stop(r1)
    const seq = group.log.entries.length + 1
    group.settle(group.call("render", "a"))
    group.put(encodeSkip({ seq, index: 0 }), OPERATOR_SOURCE)
    expect([value(group.settle(group.call("get", "a"))), group.seen.installed]).toEqual([1, 0])
  })

  it("keeps its answer when all replicas restart on slower machines", () => {
    const { group, machines } = watchedGroup(() => 0)
    expect(value(group.call("render", "a"))).toBe(101)
    machines.costOf = endless
    for (const replica of group.names) group.restart(replica)
    group.advance(5000)
    expect(group.stuck).toMatchObject({ missing: [], unproven: expect.arrayContaining([r0, r1, r2]) })
    machines.isLimitRaised = true
    for (const replica of group.names) group.restart(replica)
    expect(value(group.settle(group.call("get", "a")))).toBe(101)
  })
})
