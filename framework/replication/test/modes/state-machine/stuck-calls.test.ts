import {
  type ActorContext,
  Command,
  Query,
  Replicated,
  type SendOptions,
  Workflow,
  type WorkflowContext,
  defineActors,
} from "@lockstep/actor"
import {
  ActorError,
  type Build,
  CLIENT_CAPABILITY_MARKS,
  CORE_ENTRIES,
  digest,
  Epoch,
  OPERATOR_SOURCE,
  ReplicaId,
} from "@lockstep/core"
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

  @Command()
  double(): number {
    return (this.pages *= 2)
  }

  /** Sends each of the commands to the report `a`. */
  @Command()
  mail(
    members: ReadonlyArray<"render" | "double" | "add">,
    options: SendOptions,
    context: ActorContext,
  ): void {
    for (const member of members) context.send(Report, "a", options)[member]()
  }

  @Command()
  cancel(name: string, context: ActorContext): void {
    context.cancel(name)
  }

  @Workflow()
  *order(context: WorkflowContext) {
    yield* context.actor(Report, "a").render()
  }

  @Workflow({ onFailure: "suspend" })
  *orderOrSuspend(context: WorkflowContext) {
    yield* context.actor(Report, "a").render()
  }

  @Workflow()
  *undoOrder(context: WorkflowContext) {
    context.undo(context.actor(Report, "a").render())
    yield* context.sleep(0)
    throw new ActorError("No")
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
function watchedGroup(costOf: (running: RunningExecution, replica: ReplicaId) => number, build?: Build) {
  const records = new Map<ReplicaId, ReadonlyArray<StuckRecord>>()
  const skips = new Map<ReplicaId, ReadonlyArray<Execution>>()
  const proofs = new Map<ReplicaId, number | undefined>()
  const abstainers = new Set<ReplicaId>()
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
      const [skipped, hasAbstained] = [skips.get(node.name), abstainers.has(node.name)]
      const provenFrom = proofs.get(node.name)
      proofs.delete(node.name)
      const watchdog = { watch, records: own, skipped, hasAbstained, provenFrom }
      return { ...super.options(node), ...(build && { build }), watchdog }
    }

    override carryOut(node: Node, output: ReplicaOutput): void {
      if (output._tag === "ForgetStuck") {
        skips.set(node.name, output.skipped)
        return void records.delete(node.name)
      }
      if (output._tag === "Abstain") abstainers[output.execution ? "add" : "delete"](node.name)
      if (output._tag === "Install") proofs.set(node.name, node.protocol?.status.provenFrom)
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

    /** Ends a replica between two steps. */
    stopCleanly(name: ReplicaId): void {
      proofs.set(name, this.replica(name).status.provenFrom)
      this.stop(name)
    }

    deploy(name: ReplicaId, next: Build): void {
      if (this.node(name).protocol !== undefined) this.stopCleanly(name)
      this.node(name).options = { build: next }
      this.start(name)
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
  return { group, deaths, machines, abstainers }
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

describe("a call that never ends in a new build", () => {
  const [OLD, NEW] = ["old", "new"].map((name): Build => {
    const classes = new Map(
      [...defineActors([Report]).keys()].map((type) => [type, { version: 1, fields: [] }]),
    )
    return { digest: digest(name), code: digest(name), classes, parts: new Map() }
  }) as [Build, Build]

  function upgrading() {
    const watched = watchedGroup(() => 0, OLD)
    watched.machines.costOf = (running, replica) =>
      watched.group.node(replica).options.build === NEW ? endless(running) : 0
    return watched
  }

  /** The last voter still runs the old build. */
  function upgraded() {
    const watched = upgrading()
    for (const replica of [r0, r1]) watched.group.deploy(replica, NEW)
    watched.group.advance(2000)
    return watched
  }

  it("is skipped, because the voter of the old build abstains", () => {
    const { group, deaths, abstainers } = upgraded()
    expect(group.settle(group.call("render", "a")).outcome).toMatchObject(STUCK)
    expect([value(group.call("get", "a")), deaths.toSorted(), [...abstainers]]).toEqual([1, [r0, r1], [r2]])
    group.deploy(r2, NEW)
    expect([group.replica(r2).status.caughtUp, [...abstainers]]).toEqual([true, []])
  })

  it("is skipped if the old build has finished it before the switch, but has released nothing", () => {
    const { group } = upgrading()
    group.deploy(r0, NEW)
    group.advance(2000)
    group.stopCleanly(r1)
    const call = group.call("render", "a")
    expect([call.settled, group.replica(r2).status.executed]).toEqual([0, 2])
    group.deploy(r1, NEW)
    expect(group.settle(call).outcome).toMatchObject(STUCK)
  })

  it("waits for the operator if that voter was killed, and returns after the call", () => {
    const { group } = upgraded()
    group.stop(r2)
    const call = group.settle(group.call("render", "a"))
    group.start(r2)
    expect([group.settle(call).settled, group.stuck]).toMatchObject([0, { missing: [], unproven: [r2] }])
  })

  it("gets no abstention for fewer than f+1 statements", () => {
    const { group, machines, abstainers } = upgraded()
    machines.costOf = (running, replica) => (replica === r0 ? endless(running) : 0)
    group.settle(group.call("render", "a"))
    expect([group.stuck?.missing, [...abstainers]]).toEqual([[r1, r2], []])
  })

  it("keeps a later incarnation from voting until the log has replaced the abstention", () => {
    const { group, abstainers } = watchedGroup(() => 0)
    abstainers.add(r2)
    group.log.late = []
    group.start(r2)
    group.call("add", "a")
    const votes = () => group.seen.sent.filter(({ from }) => from === r2).length
    const before = votes()
    group.call("add", "a")
    expect([votes(), group.replica(r2).status.caughtUp]).toEqual([before, false])
    group.arrive()
    group.call("add", "a")
    expect([votes(), [...abstainers]]).toEqual([before + 1, []])
  })
})

describe("a quarantine in other partitions", () => {
  const strike = (key: string) => ({ type: "Report", member: "render", key, strikes: 1, untilMs: 900_000 })
  const shared = (...keys: Array<string>) =>
    ({ _tag: "SharedQuarantine", methods: keys.map(strike) }) as const

  it("holds here from the second strike on, once f+1 voters request it, and survives a checkpoint", () => {
    const { group } = watchedGroup(() => 0)
    for (const replica of group.names) group.tell(replica, shared("x"))
    group.tell(r0, shared("x", "y"))
    group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
    expect(value(group.call("render", "a"))).toBe(101)
    for (const replica of group.names) group.start(replica)
    group.tell(r1, shared("x", "y"))
    expect(group.call("render", "a").outcome).toMatchObject(STUCK)
    expect(value(group.call("add", "a"))).toBe(102)
  })

  it("lasts only as long as a correct voter has asked for", () => {
    const { group } = watchedGroup(() => 0)
    const forged = { ...strike(""), replica: r2, strikes: 9, untilMs: 2 ** 50 }
    for (let i = 0; i < 3; i++)
      group.put(STATE_MACHINE_ENTRIES.encode("QuarantineRequest", forged), "replica.r2")
    expect(value(group.call("render", "a"))).toBe(101)
    group.tell(r0, shared("x", "y"))
    expect(group.replica(r1).status.quarantine?.(0)).toMatchObject([{ strikes: 2, untilMs: 900_000 }])
  })

  it("leaves the same state after a lift, whether or not a replica has restarted", () => {
    const { group } = watchedGroup(() => 0)
    const checkpoint = () => {
      group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
      group.advance(500)
    }
    for (const replica of group.names) group.tell(replica, shared("x", "y"))
    checkpoint()
    group.start(r0)
    group.log.aheadMs = 400_000
    group.put(encodeLift(), OPERATOR_SOURCE)
    checkpoint()
    expect(group.seen.halts).toEqual([])
  })

  it("does not undo a lift that has yet to reach them", () => {
    const { group } = watchedGroup(() => 0)
    for (const replica of group.names) group.tell(replica, shared("x", "y"))
    group.log.aheadMs = 400_000
    group.put(encodeLift(), OPERATOR_SOURCE)
    group.advance(3000)
    expect(value(group.call("render", "a"))).toBe(101)
  })
})

describe("healthy work for a method in quarantine", () => {
  function quarantined() {
    const { group, machines } = watchedGroup(endless)
    group.settle(group.call("render", "a"))
    machines.costOf = () => 0
    const outbox = () => group.replica(r0).status.messaging?.().outbox
    const states = () => Array.from(outbox()?.runs.unordered() ?? [], ({ state }) => state)
    const pages = () => value(group.call("get", "a"))
    const expectAgreement = (): void => {
      const digests = [r0, r1, r2].map((name) => group.replica(name).status.messaging?.().outbox.digest())
      expect([new Set(digests).size, outbox()?.deadLetterCount, group.seen.dissents]).toEqual([1, 0, []])
    }
    return { group, states, pages, expectAgreement }
  }

  it.each([
    ["order", "running", "completed"],
    ["orderOrSuspend", "running", "completed"],
    ["undoOrder", "compensating", "failed"],
  ])("waits as a step of %s, until the period ends", (workflow, during, after) => {
    const { group, states, pages, expectAgreement } = quarantined()
    group.call(workflow, "b")
    group.advance(3000)
    expect([states(), pages()]).toEqual([[during], 1])
    for (const node of group.nodes.values()) node.clockAheadMs = group.log.aheadMs = 600_000
    group.advance(3000)
    expect([states(), pages()]).toEqual([[after], 101])
    expectAgreement()
  })

  it("waits as a message, in order with its sender's later ones, and delays no other sender", () => {
    const { group, pages, expectAgreement } = quarantined()
    group.call("mail", "b", ["render", "double"], {})
    group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
    group.advance(500)
    group.start(r1)
    group.call("mail", "b", ["add"], {})
    group.call("mail", "c", ["add"], {})
    expect(pages()).toBe(2)
    const { length } = group.log.entries
    group.advance(3000)
    expect(group.log.entries).toHaveLength(length)
    group.put(encodeLift(), OPERATOR_SOURCE)
    group.advance(1000)
    expect(pages()).toBe((2 + 100) * 2 + 1)
    expectAgreement()
  })

  it("waits as a timer, recurring or not, which can still be cancelled", () => {
    const { group, pages, expectAgreement } = quarantined()
    group.call("mail", "a", ["render"], { after: 1000 })
    group.call("mail", "a", ["render"], { every: "1 minute", after: 1000, name: "beat" })
    group.call("mail", "a", ["render"], { after: 1000, name: "recalled" })
    group.call("mail", "a", ["add"], { after: 2000 })
    group.advance(3000)
    group.call("cancel", "a", "recalled")
    expect(pages()).toBe(2)
    group.put(encodeLift(), OPERATOR_SOURCE)
    group.advance(1000)
    expect(pages()).toBe(202)
    expectAgreement()
  })
})

it("suspends a run with onFailure whose own call is skipped", () => {
  const { group } = watchedGroup(endless)
  group.settle(group.call("orderOrSuspend", "b"))
  const runs = group.replica(r0).status.messaging?.().outbox.runs.unordered() ?? []
  expect(Array.from(runs, ({ state }) => state)).toEqual(["suspended"])
})

describe("a call that is only slow", () => {
  it("does not stop a replay under a lower limit, if a quorum has attested a later checkpoint", () => {
    const { group, machines, deaths } = watchedGroup(() => 0)
    expect(value(group.call("render", "a"))).toBe(101)
    group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
    group.advance(500)
    machines.costOf = ({ member }) => (member === "render" ? 10 : 0)
    for (const replica of group.names) group.node(replica).lose()
    for (const replica of group.names) group.restart(replica)
    expect([value(group.settle(group.call("get", "a"))), deaths]).toEqual([101, []])
  })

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

  it("is undone by a replica that has finished it and is stuck at its repetition, which the others refuse", () => {
    const { group, machines } = watchedGroup(() => 0)
    const seq = group.log.entries.length + 1
    machines.costOf = (running, replica) => (replica === r2 && running.seq === seq ? 0 : endless(running))
    group.stop(r1)
    group.call("render", "a")
    group.settle(group.call("render", "a"))
    group.put(encodeSkip({ seq, index: 0 }), OPERATOR_SOURCE)
    expect(value(group.settle(group.call("get", "a")))).toBe(1)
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
