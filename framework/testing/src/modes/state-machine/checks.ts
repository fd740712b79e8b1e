import type { ActorDefinition } from "@lockstep/actor"
import { type BuildActivation } from "@lockstep/replication"
import { checkBrokenLogDetected } from "../../world-checks/broken-log.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import { checkConvergence, type ReplicaFinalState } from "../../checkers/convergence.ts"
import {
  describeReplicaInvariantFailures,
  countCallsByOutcome,
  countCallsAfterHealing,
  Findings,
  checkRunLinearizability,
  operationHistoryOfRun,
  describeRefusedCommands,
} from "../../world-checks/findings.ts"
import { checkLoneFault } from "../../world-checks/lone-fault.ts"
import type { CheckReport } from "../../checkers/check-report.ts"
import { checkDeadLetters } from "../../world-checks/dead-letters.ts"
import { checkLogOrder } from "../../world-checks/order.ts"
import { findReadsBackInTime, findWrongReads } from "./eventual-reads.ts"
import { type DefinitionsAtPosition, ReferenceExecutor } from "./reference.ts"
import { exceedsFaults } from "./scenario.ts"
import {
  BUILD_NUMBERS,
  buildActivationsIn,
  buildNumberOf,
  withBuildNumberInResults,
  withoutBuildNumber,
} from "./rollout.ts"
import type { StateMachineRun } from "./run.ts"
import { checkTail } from "../../checkers/tail.ts"
import { ReferenceVerdicts, verdictsIn, type Verdict } from "./reference-verdicts.ts"

/** Runs all checkers on a finished state machine simulation. */
export function checkStateMachineRun(run: StateMachineRun): CheckReport {
  const { world } = run
  const { scenario, records } = world
  const findings = new Findings()
  const survives = scenario.purpose === "survive"
  const isWhole = scenario.purpose !== "broken-log"
  const reference = isWhole ? replayLogOnReferenceExecutor(run) : undefined
  const { failure: mistake, tokens } = reference?.runInspector ?? {}

  // a mistake in a workflow comes first, because it may cause other failures
  if (mistake !== undefined) findings.failures.push(mistake)
  findings.report(
    "every class that a transaction calls is hosted",
    Array.from(reference?.missingClasses ?? [], (type) => `List the class ${type} in the option \`classes\``),
  )
  findings.report("no internal assertion of the framework fails", describeReplicaInvariantFailures(world))
  if (survives) findings.report("no command is rejected by the framework", describeRefusedCommands(records))
  checkDeadLetters(world, run.correctReplicas, findings)
  findings.report("correct replicas have the same state at every log position", findDisagreements(run))
  if (reference !== undefined) {
    compareWithReference(records, reference, findings)
    for (const record of records) if (isUnlogged(record, reference)) world.count("read: outside the log")
    for (const end of reference.transactionEnds) world.count(`transaction: ${end}`)
    if (survives) findings.report("a new group answers nothing before its first build", findEarlyAnswers(run))
    if (survives) findings.report("no replica halts while the log is intact", findUnexpectedHalts(run))
  } else {
    findings.report("replicas detect a corrupted log and halt", checkBrokenLogDetected(world))
    findings.report(
      "a halted replica rejoins the group if more than `faults` other replicas keep making progress",
      findStrandedReplicas(run),
    )
  }
  const history = operationHistoryOfRun(world).map((one) => (run.rollout ? withoutBuildNumber(one) : one))
  const linearizable = checkRunLinearizability(world, findings, history)
  if (survives) checkRecovery(run, findings)
  return {
    failures: findings.failures,
    ...countCallsByOutcome(records),
    checked: {
      order: isWhole ? records.length : 0,
      linearizability: linearizable === undefined ? 0 : history.length,
      convergence: survives ? run.world.log.entries().length : 0,
      availability: survives ? run.availability.checkedCalls : 0,
      tail: survives ? run.world.callers.length : 0,
      ...(tokens !== undefined && tokens.size > 0 && { runs: tokens.size }),
    },
    excused: findings.excused,
    primaries: {},
    outOfSteps: linearizable?._tag === "OutOfSteps" ? 1 : 0,
  }
}

/** A replica halts once for each damaged page that it has read. */
function findUnexpectedHalts(run: StateMachineRun): ReadonlyArray<string> {
  return run.world.replicas.flatMap(({ replica, halts }, i) => {
    let damaged = run.world.disks[i]?.pages?.damagedCount ?? 0
    return (run.isLiar(i) || run.hasFlipped(i) ? [] : halts)
      .filter(({ reason }) => reason !== "store-damaged" || damaged-- <= 0)
      .map(({ reason, detail }) => `${replica}: ${reason}: ${detail}`)
  })
}

/** Checks that the group has kept serving, and has recovered from its faults. */
function checkRecovery(run: StateMachineRun, findings: Findings): void {
  const { world } = run
  run.availability.check(findings)
  checkLoneFault(world, findings)
  if (run.rollout?.exceedsFaults ?? exceedsFaults(world.scenario))
    findings.excuse("an operator may have to step in")
  findings.report("a replica with corrupted state halts", findUnstoppedDivergence(run))
  const lastSeq = world.log.entries().length
  findings.report("correct replicas converge", checkConvergence(finalStatesOf(run), { lastSeq }))
  findings.report(
    "every caller is served after the last fault",
    checkTail(countCallsAfterHealing(world, findings)),
  )
  findings.report("a rolling restart never stalls", findStalledReplicas(run))
  findings.report("a replica resumes voting after repairing its state", findUnrepairedReplicas(run))
  findings.report("some calls complete while faults are being injected", checkProgress(run, findings))
}

/**
 * Counts the verdicts too. A replica may finish an execution before it reads the verdict, so it may differ until it
 * has read that entry and discards its state. It must not take a checkpoint of that state there.
 */
export function findDisagreements(run: StateMachineRun): ReadonlyArray<string> {
  const [{ world, agreement }, verdicts] = [run, verdictsOf(run)]
  for (const { at } of verdicts)
    world.count(
      `stuck: skipped by ${world.log.entries().find(({ seq }) => seq === at)?.source === "operator" ? "an operator" : "the voters"}`,
    )
  return agreement.disagreements(({ seq, isCheckpoint }) =>
    verdicts.some(({ execution, at }) => execution.seq <= seq && (isCheckpoint ? seq < at : seq <= at)),
  )
}

function compareWithReference(
  records: ReadonlyArray<CallRecord>,
  reference: ReferenceExecutor,
  findings: Findings,
): void {
  const [logged, unlogged] = [
    records.filter((one) => !isUnlogged(one, reference)),
    records.filter((one) => isUnlogged(one, reference)),
  ]
  findings.report("an eventual read has the result of its log position", findWrongReads(unlogged, reference))
  findings.report(
    "an eventual read is never older than what its client has seen",
    findReadsBackInTime(unlogged, records),
  )
  findings.report(
    "each call executes at most once, and its result matches a replay of the log",
    checkLogOrder(logged, reference.executions),
  )
  findings.report("no two messages share a stable id", reference.repeatedIds)
  for (const { invariant, seq, key } of reference.broken.slice(0, 1))
    findings.report(`user-defined invariant: ${invariant}`, [
      `actor ${JSON.stringify(key)} after position ${seq}`,
    ])
}

function isUnlogged({ id, reads, output }: CallRecord, { executions }: ReferenceExecutor): boolean {
  return reads === "eventual" && output !== undefined && !executions.has(id)
}

/** Replays the run's log up to `lastSeq` on the sequential reference implementation. */
export function replayLogOnReferenceExecutor(
  run: StateMachineRun,
  lastSeq = Number.POSITIVE_INFINITY,
): ReferenceExecutor {
  const reference = new ReferenceExecutor({
    builds: run.builds,
    invariants: run.world.workload.invariants,
    limits: run.world.scenario.sessionLimits,
    genesis: run.world.genesis,
    quorum: run.world.mode.quorum,
    definitionsAt: definitionsAt(run),
    verdicts: new ReferenceVerdicts(
      verdictsOf(run),
      activationsOf(run)
        .slice(1)
        .map(({ at }) => at),
    ),
  })
  reference.replay(
    run.world.log.entries().filter(({ seq }) => seq <= lastSeq),
    run.world.records.filter(({ reads }) => reads === "eventual"),
  )
  return reference
}

function verdictsOf({ world }: StateMachineRun): ReadonlyArray<Verdict> {
  const { scenario, log, mode } = world
  const roster = world.operator.inherited ?? world.genesis
  return scenario.stuck === undefined ? [] : verdictsIn(log.entries(), { roster, quorum: mode.quorum })
}

function activationsOf({ world, rollout }: StateMachineRun): ReadonlyArray<BuildActivation> {
  return rollout === undefined
    ? []
    : buildActivationsIn(world.log.entries(), {
        votes: world.mode.quorum,
        roster: world.genesis,
        earlyCheckpoints: rollout.earlyCheckpoints,
      })
}

/**
 * Returns a function that maps a log position to the class definitions in effect at that position. Returns
 * undefined if the run has no rolling restart with new code.
 */
function definitionsAt(run: StateMachineRun): ((seq: number) => DefinitionsAtPosition) | undefined {
  if (run.rollout === undefined) return undefined
  const [definitions] = run.builds.definitions
  const builds = BUILD_NUMBERS.map((number) => withBuildNumberInResults(definitions, number))
  const activations = activationsOf(run)
  const definitionsOf = (activation: BuildActivation | undefined): ReadonlyMap<string, ActorDefinition> =>
    builds[buildNumberOf(activation?.build.digest)] ?? definitions
  return (seq) => {
    const active = activations.findLast(({ at }) => at <= seq)
    return {
      executing: definitionsOf(activations.findLast(({ since }) => since < seq)),
      active: definitionsOf(active),
      activeDigest: active?.build.digest,
    }
  }
}

/**
 * Returns a message for each replica that should have halted because its state diverged, but kept running. A
 * replica has diverged if f+1 other replicas agree on a checkpoint and the replica's own checkpoint differs.
 * Here f is the number of faulty replicas that the group tolerates.
 */
function findUnstoppedDivergence(run: StateMachineRun): ReadonlyArray<string> {
  return run.agreement.divergedReplicas.flatMap(([index, seq]) => {
    const replica = run.world.replicas[index]
    const isStable = (replica?.protocol?.status.stable ?? 0) >= seq
    return replica === undefined || !isStable || replica.halts.length > 0
      ? []
      : [
          `${replica.replica} kept running although its checkpoint at position ${seq} differs from the checkpoint that a quorum of replicas confirmed`,
        ]
  })
}

/**
 * Returns a message for each replica that has not resumed voting, although it repaired its corrupted state
 * more than 20 checkpoint intervals ago.
 */
function findUnrepairedReplicas(run: StateMachineRun): ReadonlyArray<string> {
  const entries = run.world.log.entries().length
  return run.world.replicas.flatMap(({ replica, protocol, repairs, repairedAtSeq }, i) => {
    const hadTime = entries - repairedAtSeq > 20 * run.world.scenario.checkpointEveryBatches
    return run.hasFlipped(i) && repairs > 0 && hadTime && protocol?.status.onProbation !== false
      ? [
          `${replica} repaired its state more than 20 checkpoint intervals ago, but is still on probation (not voting)`,
        ]
      : []
  })
}

/**
 * Returns the final states of the replicas that are correct or have repaired themselves. Omits a replica with
 * unrepaired memory corruption, because the corruption may go undetected until the replicas next compare
 * checkpoints.
 */
export function finalStatesOf(run: StateMachineRun): ReadonlyArray<ReplicaFinalState> {
  return run.world.replicas.flatMap(({ replica, protocol }, i) =>
    run.isLiar(i) ||
    protocol === undefined ||
    protocol.status.build?.executes === false ||
    (run.hasFlipped(i) && run.world.replicas[i]?.repairs === 0)
      ? []
      : [
          {
            replica,
            applied: protocol.status.applied,
            chain: protocol.status.chain,
            stateDigest: protocol.status.stateDigest(),
          },
        ],
  )
}

/** Any build may become the first, and would execute these calls again. Only rare worlds go on to show that. */
function findEarlyAnswers(run: StateMachineRun): ReadonlyArray<string> {
  if (run.rollout === undefined) return []
  const firstAt = activationsOf(run)[0]?.at ?? Infinity
  return run.world.records.flatMap(({ seq }) =>
    seq !== undefined && seq < firstAt ? `the call at position ${seq} was answered without a build` : [],
  )
}

/** Returns a message for each correct replica of another build that never becomes ready, and so stops a supervisor. */
function findStalledReplicas(run: StateMachineRun): ReadonlyArray<string> {
  return run.correctReplicas.flatMap(({ replica, protocol }) => {
    const { build, caughtUp, waits = "no reason" } = protocol?.status ?? {}
    return build?.executes === false && caughtUp === false ? [`${replica} is not ready: ${waits}`] : []
  })
}

/**
 * Checks that a minimum number of calls completed while faults were being injected. A run in which almost no
 * call completes would find no bugs.
 */
function checkProgress(run: StateMachineRun, findings: Findings): ReadonlyArray<string> {
  const { events, changes, upgrade, rollout, durationMs } = run.world.scenario
  const answered = run.world.records.filter(
    ({ returnedAtMs }) => returnedAtMs !== undefined && returnedAtMs < run.world.healedAtMs,
  ).length
  // while the voters restart, the new build's quorum needs the surge voter
  const surge = rollout?.surge && run.world.genesis.voters.length
  const cutOffMs = events
    .filter(({ kind, target }) => BLOCKING_FAULTS.has(kind) || (kind === "pause" && target === surge))
    .map((fault): Pick<typeof fault, "atMs" | "durationMs"> => fault)
    // an upgrade blocks calls from its log entry until enough replicas run the next build
    .concat(upgrade === undefined ? [] : [{ atMs: upgrade.atMs, durationMs }])
    .concat(changes.map(({ atMs, copiedAfterMs }) => ({ atMs, durationMs: copiedAfterMs })))
    // a surge voter changes the roster twice
    .concat(
      rollout?.surge === undefined
        ? []
        : [{ atMs: rollout.fromMs, durationMs: 2 * rollout.surge.copiedAfterMs }],
    )
    .reduce((sum, fault) => sum + Math.min(4 * fault.durationMs, durationMs - fault.atMs), 0)
  // if every correct replica is needed for a quorum, one delayed message can block a call for seconds
  const { liars, faults, network } = run.world.scenario
  const splitsVoters = rollout !== undefined && rollout.surge === undefined // between two builds
  const mayStraggle = network.straggling > 0 && (liars.length >= faults || splitsVoters)
  // a client doubles its wait after each lost opening, and only another client could make up for that
  const mayWait =
    mayStraggle || exceedsFaults(run.world.scenario) || (network.loss > 0 && run.world.clients.length === 1)
  const floor = cutOffMs < durationMs / 10 && !mayWait ? run.world.clients.length : 0
  if (floor === 0 && answered < run.world.clients.length)
    findings.excuse("few calls complete during the faults")
  return answered < floor
    ? [`only ${answered} calls completed during the fault phase; expected at least ${floor}`]
    : []
}

/** Faults during which no call can complete. */
const BLOCKING_FAULTS: ReadonlySet<string> = new Set([
  "log-away",
  "log-flaps",
  "log-full",
  "log-slow",
  "client-isolated",
])

/**
 * Returns a message for each halted replica that should have rejoined the group. A replica must rejoin if f+1
 * other replicas made progress after it halted, because their progress proves that the log is readable. Here
 * f is the number of faulty replicas that the group tolerates.
 */
function findStrandedReplicas(run: StateMachineRun): ReadonlyArray<string> {
  return run.world.replicas.flatMap(({ replica, protocol, repairs, activeAtMs: haltedAtMs }) => {
    const { halted, applied = 0 } = protocol?.status ?? {}
    const ahead = run.world.replicas.filter(({ protocol: other, activeAtMs }) => {
      const status = other?.status
      const wentOn = activeAtMs > haltedAtMs + PROGRESS_DETECTION_MS
      return status !== undefined && status.halted === undefined && status.applied > applied && wentOn
    })
    const isFinal = halted === undefined || halted.reason === "log-recreated" || repairs > 0
    return isFinal || ahead.length <= run.world.scenario.faults
      ? []
      : [
          `${replica} is still halted at position ${applied}, although enough other replicas have advanced for ${replica} to rejoin`,
        ]
  })
}

/**
 * Time that a halted replica needs to notice that a peer is making progress. The halted replica must receive
 * two status reports from the peer. Peers send a report every 500 ms, and the network may delay it.
 */
const PROGRESS_DETECTION_MS = 2000
