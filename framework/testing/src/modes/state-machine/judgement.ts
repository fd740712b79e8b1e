import type { ActorDefinition } from "@lockstep/actor"
import {
  type Digest,
  Diverged,
  type LockstepError,
  NoQuorum,
  OutcomeUnknown,
  Overloaded,
  SessionExpired,
} from "@lockstep/core"
import { unnoticed } from "../../checkers/broken-log.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import { checkConvergence } from "../../checkers/convergence.ts"
import {
  brokenInvariants,
  countCalls,
  finalCalls,
  Findings,
  judgeHistory,
  operationsOf,
  refused,
} from "../../checkers/findings.ts"
import type { Judgement } from "../../checkers/judgement.ts"
import { checkLogOrder } from "../../checkers/order.ts"
import { Reference } from "./reference.ts"
import type { StateMachineScenario } from "./scenario.ts"
import { rebuilt, simulatedBuild, timeline } from "./rollout.ts"
import { forgets } from "../../simulator/session-limits.ts"
import type { StateMachineRun } from "./run.ts"
import { checkTail } from "../../checkers/tail.ts"

/** Judges a run of the state machine mode. */
export function judgeVotes(run: StateMachineRun): Judgement {
  const { world, agreement } = run
  const { scenario, records } = world
  const findings = new Findings()
  const survives = scenario.purpose === "survive"
  const isWhole = scenario.purpose !== "broken-log"

  findings.found("no invariant of the framework is broken", brokenInvariants(world))
  if (survives) findings.found("every command may be replicated", refused(records))
  findings.found("correct replicas agree at every position", agreement.disagreements)
  if (isWhole) {
    const reference = referenceOf(run)
    findings.found("every answer is the log's, once", checkLogOrder(records, reference.executions))
    for (const { invariant, seq, key } of reference.broken.slice(0, 1))
      findings.found(`the class's own invariant: ${invariant}`, [
        `actor ${JSON.stringify(key)} after position ${seq}`,
      ])
    if (survives)
      findings.found(
        "nobody halts at a log that is whole",
        run.world.replicas.flatMap(({ replica, halts }, i) =>
          (run.isLiar(i) || run.hasFlipped(i) ? [] : halts).map(
            ({ reason, detail }) => `${replica}: ${reason}: ${detail}`,
          ),
        ),
      )
  } else {
    findings.found("a broken log is noticed", unnoticed(world))
    findings.found("who halted begins anew where f+1 others go on", stranded(run))
  }
  // its model knows nothing of builds
  const linearizable = run.rollout === undefined ? judgeHistory(world, findings) : undefined
  findings.found("errors are ones that the faults explain", unexplained(records, scenario))
  if (survives) {
    findings.found("a replica whose state is wrong stops", unstopped(run))
    findings.found(
      "correct replicas converge",
      checkConvergence(finalStates(run), { lastSeq: run.world.log.entries().length }),
    )
    findings.found("everybody is served after the last fault", checkTail(finalCalls(world)))
    findings.found("a replica that was wrong heals itself", unhealed(run))
    findings.found("a run gets something done", idle(run))
  }
  return {
    failures: findings.failures,
    ...countCalls(records),
    checked: {
      order: isWhole ? records.length : 0,
      linearizability: linearizable === undefined ? 0 : operationsOf(world).length,
      convergence: survives ? run.world.log.entries().length : 0,
      tail: survives ? run.world.callers.length : 0,
    },
    primaries: {},
    outOfSteps: linearizable?._tag === "OutOfSteps" ? 1 : 0,
  }
}

/** All that one machine would have done; up to this position, where one is given. */
export function referenceOf(run: StateMachineRun, lastSeq = Number.POSITIVE_INFINITY): Reference {
  const reference = new Reference({
    builds: run.builds,
    invariants: run.world.workload.invariants,
    limits: run.world.scenario.sessionLimits,
    definitionsAt: definitionsAt(run),
  })
  reference.replay(run.world.log.entries().filter(({ seq }) => seq <= lastSeq))
  return reference
}

/** Where code changes on the way: which one counts at a position. */
function definitionsAt(
  run: StateMachineRun,
): ((seq: number) => ReadonlyMap<string, ActorDefinition>) | undefined {
  if (run.rollout === undefined) return undefined
  const [definitions] = run.builds.definitions
  const { quorum: votes } = run.world.mode
  const builds = new Map(
    [0, 1, 2].map((number) => [simulatedBuild(definitions, number).digest, rebuilt(definitions, number)]),
  )
  const first = rebuilt(definitions, 0)
  const buildAt = timeline(run.world.log.entries(), { votes, roster: run.world.genesis })
  return (seq) => builds.get(buildAt(seq) as Digest) ?? first // undefined before the first statement
}

/** A replica that f+1 others contradict on a checkpoint must not go on, whatever it says. */
function unstopped(run: StateMachineRun): ReadonlyArray<string> {
  return run.agreement.wrong.flatMap(([index, seq]) => {
    const replica = run.world.replicas[index]
    const isStable = (replica?.protocol?.status.stable ?? 0) >= seq
    return replica === undefined || !isStable || replica.halts.length > 0
      ? []
      : [`${replica.replica} goes on although its checkpoint at ${seq} is wrong, and a right one is stable`]
  })
}

/** Once the others have shown it its error, it votes again: with a state that they agree with. */
function unhealed(run: StateMachineRun): ReadonlyArray<string> {
  const entries = run.world.log.entries().length
  return run.world.replicas.flatMap(({ replica, protocol, repairs, repairedAtSeq }, i) => {
    const hadTime = entries - repairedAtSeq > 20 * run.world.scenario.checkpointEveryBatches
    return run.hasFlipped(i) && repairs > 0 && hadTime && protocol?.status.onProbation !== false
      ? [`${replica} is still on probation`]
      : []
  })
}

/** Of correct replicas, and of those that have healed themselves. (One that is wrong may be so until a checkpoint shows it.) */
function finalStates(run: StateMachineRun) {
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

/** A floor of answered calls while the faults last: a run in which nothing happens finds nothing. */
function idle(run: StateMachineRun): ReadonlyArray<string> {
  const { events, changes, upgrade, durationMs } = run.world.scenario
  const answered = run.world.records.filter(
    ({ returnedAtMs }) => returnedAtMs !== undefined && returnedAtMs < run.world.healedAtMs,
  ).length
  const cutOffMs = events
    .filter(({ kind }) => CUTS_OFF.has(kind))
    .map((fault): Pick<typeof fault, "atMs" | "durationMs"> => fault)
    // from its entry on until enough replicas have the next build
    .concat(upgrade === undefined ? [] : [{ atMs: upgrade.atMs, durationMs }])
    .concat(changes.map(({ atMs, copiedAfterMs }) => ({ atMs, durationMs: copiedAfterMs })))
    .reduce((sum, fault) => sum + Math.min(4 * fault.durationMs, durationMs - fault.atMs), 0)
  // where all who are right are needed, any of them may be waited for as long as a message may be late: seconds
  const { liars, faults, network } = run.world.scenario
  const mayWait = network.straggling > 0 && liars.length >= faults
  const floor = cutOffMs < durationMs / 10 && !mayWait ? run.world.clients.length : 0
  return answered < floor
    ? [`${answered} calls were answered while the faults lasted, fewer than ${floor}`]
    : []
}

/** While these last, nobody can be answered. */
const CUTS_OFF: ReadonlySet<string> = new Set(["log-away", "log-flaps", "log-full", "client-isolated"])

/** Which errors a run may show, given what was done to it. */
function unexplained(
  records: ReadonlyArray<CallRecord>,
  scenario: StateMachineScenario,
): ReadonlyArray<string> {
  const happened = new Set<string>(scenario.events.map(({ kind }) => kind))
  const { network, sessionLimits, purpose } = scenario
  const logFails = ["log-away", "log-flaps", "log-full", "log-silent", "client-isolated"].some((kind) =>
    happened.has(kind),
  )
  // while callers cannot read who votes, nobody whom they believe answers them
  const isLate = scenario.changes.some(({ copiedAfterMs }) => copiedAfterMs > scenario.deadlineMs / 4)
  const waits = scenario.upgrade !== undefined || scenario.rollout !== undefined // for the next build
  const networkFails =
    waits || isLate || network.loss > 0 || network.straggling > 0 || scenario.deadlineMs < 5000
  const evicts = forgets(sessionLimits)
  const isExplained = (error: LockstepError): boolean => {
    if (purpose !== "survive") return true
    if (error instanceof Diverged) return false
    if (error instanceof SessionExpired) return evicts || logFails || networkFails
    if (error instanceof NoQuorum) return logFails || networkFails || evicts
    // clients that evict each other's sessions do not get to send
    if (error instanceof Overloaded && sessionLimits.sessionsMax < scenario.clients) return true
    return (error instanceof OutcomeUnknown || error instanceof Overloaded) && (logFails || networkFails)
  }
  return records.flatMap(({ id, errors }) =>
    errors.filter((error) => !isExplained(error)).map((error) => `${id}: ${error.name}: ${error.message}`),
  )
}

/** Replicas that stay halted although f+1 others went on after that, and so proved that the log can be read. */
function stranded(run: StateMachineRun): ReadonlyArray<string> {
  return run.world.replicas.flatMap(({ replica, protocol, repairs, activeAtMs: haltedAtMs }) => {
    const { halted, applied = 0 } = protocol?.status ?? {}
    const ahead = run.world.replicas.filter(({ protocol: other, activeAtMs }) => {
      const status = other?.status
      const wentOn = activeAtMs > haltedAtMs + SEEN_GOING_ON_MS
      return status !== undefined && status.halted === undefined && status.applied > applied && wentOn
    })
    const isFinal = halted === undefined || halted.reason === "log-recreated" || repairs > 0
    return isFinal || ahead.length <= run.world.scenario.faults
      ? []
      : [`${replica} stays halted at ${applied}`]
  })
}

/** Who goes on is heard of twice, and further the second time: reports are told every half a second, and may be late. */
const SEEN_GOING_ON_MS = 2000
