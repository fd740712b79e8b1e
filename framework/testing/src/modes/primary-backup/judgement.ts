import { define } from "@lockstep/actor"
import { Diverged, type LockstepError, NotEnoughReplicas, SessionExpired } from "@lockstep/core"
import { unnoticed } from "../../checkers/broken-log.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import { historyUpTo, type Proclamation } from "./chronicle.ts"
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
import { checkFreshness } from "./freshness.ts"
import type { Judgement } from "../../checkers/judgement.ts"
import { checkLoss, lostCalls } from "./loss.ts"
import { checkOnePrimary, checkSuccession } from "./primaries.ts"
import { checkAnswers, checkLogOrder } from "../../checkers/order.ts"
import { executedIn, type Replayed, replay } from "./replay.ts"
import type { PrimaryBackupRun } from "./run.ts"
import { clockErrors, type PrimaryBackupScenario } from "./scenario.ts"
import { forgets } from "../../simulator/session-limits.ts"
import { checkTail } from "../../checkers/tail.ts"

/** Runs all checkers on a finished primary-backup simulation. */
export function judgePrimary(run: PrimaryBackupRun): Judgement {
  const { world, chronicle } = run
  const { scenario, records } = world
  const findings = new Findings()
  const survives = scenario.purpose === "survive"

  findings.found("no invariant of the framework is broken", brokenInvariants(world))
  if (survives) findings.found("every command may be replicated", refused(records))
  findings.found("there is one primary in a term", checkOnePrimary(proclamationsOf(run)))
  if (scenario.purpose === "broken-log") findings.found("a broken log is noticed", unnoticed(world))
  else {
    findings.found("replicas that read one log agree on it", run.agreement.disagreements)
    findings.found("a record has one history, everywhere", chronicle.disagreements)
    findings.found("no command stands twice in a history", doubled(run))
    findings.found("what is acknowledged is on as many disks as it should be", run.custody?.broken ?? [])
  }
  const lost = survives ? judgeAnswers(run, findings) : []
  // a disk restored from an old backup can bring back writes that were lost with an earlier primary
  const mayReturn =
    scenario.setting.replication === "asynchronous" && (run.world.faults["disk-rolled-back"] ?? 0) > 0
  const isWhole = survives && lost.length === 0 && !mayReturn
  const linearizable = isWhole ? judgeHistory(world, findings) : undefined
  if (survives) {
    if (!mayReturn)
      findings.found(
        "what a primary begins with is a prefix of the history",
        checkSuccession(chronicle.terms, chronicle.proclamations, {
          // any replica that holds all acknowledged writes may become the next primary, even one that missed
          // an election
          mayPassOver: scenario.setting.replication !== "asynchronous",
        }),
      )
    findings.found("nobody halts at a log that is whole", halted(run))
    findings.found("errors are ones that the faults explain", unexplained(records, scenario))
    findings.found("whoever has no vote is let go", voteless(run))
    findings.found("replicas converge", checkConvergence(finalStates(run), { lastSeq: committedOf(run) }))
    findings.found("everybody is served after the last fault", checkTail(finalCalls(world)))
    findings.found("a run gets something done", idle(run))
  }
  return {
    failures: findings.failures,
    ...countCalls(records),
    checked: {
      order: survives ? records.length : 0,
      linearizability: linearizable === undefined ? 0 : operationsOf(world).length,
      convergence: survives ? committedOf(run) : 0,
      tail: survives ? run.world.callers.length : 0,
      freshness: isWhole ? records.filter(({ reads }) => typeof reads === "object").length : 0,
    },
    primaries: primariesOf(run, lost.length),
    outOfSteps: linearizable?._tag === "OutOfSteps" ? 1 : 0,
  }
}

/**
 * Checks the calls' results against the last primary's history. Returns the calls that this history does not
 * account for, which asynchronous replication allows: lost commands, and queries that saw them.
 */
function judgeAnswers(run: PrimaryBackupRun, findings: Findings): ReadonlyArray<CallRecord> {
  const { chronicle } = run
  const { records, scenario, workload } = run.world
  const { setting } = scenario
  const { actorClass, invariants } = workload
  const definition = define(actorClass)
  const primary = lastPrimary(run)
  const history = primary === undefined ? [] : chronicle.historyOf(primary)
  const final = replay(history, { records, definition, invariants })
  for (const [name, detail] of final.broken) findings.found(`the class's own invariant: ${name}`, [detail])
  findings.found("commands come to what their class says", final.wrong)
  if (setting.replication !== "asynchronous") {
    const exact = records.filter(({ reads }) => typeof reads !== "object")
    findings.found("every answer is the history's, once", [
      ...checkLogOrder(exact, final.executions),
      ...checkAnswers(
        records.filter(({ reads }) => typeof reads === "object"),
        final.executions,
      ),
    ])
    const rateError = clockErrors(setting).rate
    findings.found("no query is older than it may be", checkFreshness(records, { rateError }))
    return []
  }
  const lost = lostCalls(records, final.executions)
  const kept = records.filter((record) => !lost.includes(record))
  const commands = kept.filter(({ reads }) => reads === undefined)
  const queries = kept.filter(({ reads }) => reads !== undefined)
  const deceived = queries.filter((query) => checkAnswers([query], final.executions).length > 0)
  findings.found("what is lost was reported", checkLoss([...lost, ...deceived], chronicle.proclamations))
  findings.found("every answer is the history's, once", [
    ...checkAnswers(commands, final.executions),
    ...wrongEverywhere(queries, [
      final,
      // a query may have read a history that was later abandoned
      ...chronicle.ends.map((end) => replay(historyUpTo(end), { records, definition, invariants })),
    ]),
  ])
  return [...lost, ...deceived]
}

/** Reports the queries whose result matches none of `histories`. */
function wrongEverywhere(
  queries: ReadonlyArray<CallRecord>,
  histories: ReadonlyArray<Replayed>,
): ReadonlyArray<string> {
  return queries.flatMap((query) => {
    const [wrong = [], ...others] = histories.map(({ executions }) => checkAnswers([query], executions))
    return others.some((other) => other.length === 0) ? [] : wrong
  })
}

/**
 * Excludes replicas that read the corrupted log or halted because of it, since they may legitimately
 * disagree.
 */
function proclamationsOf(run: PrimaryBackupRun): ReadonlyArray<Proclamation> {
  const { chronicle } = run
  const { scenario, replicas } = run.world
  const { brokenLog } = scenario
  if (brokenLog === undefined) return chronicle.proclamations
  const reading = replicas.filter(({ halts }, i) => halts.length === 0 && i !== brokenLog.target)
  return chronicle.proclamations.filter(({ replica }) => reading.some((other) => other.replica === replica))
}

/** Reports commands that appear twice in a replica's final history. */
function doubled(run: PrimaryBackupRun): ReadonlyArray<string> {
  return run.world.replicas.flatMap(({ replica }) => {
    const seen = new Set<string>()
    return run.chronicle
      .historyOf(replica)
      .flatMap(({ record }) => executedIn(record).map(({ id }) => [id, record.position] as const))
      .filter(([id]) => seen.size === seen.add(id).size)
      .map(([id, position]) => `${replica}: command ${id} appears a second time at position ${position}`)
  })
}

function halted(run: PrimaryBackupRun): ReadonlyArray<string> {
  const mayRot = (run.world.faults["disk-rotten"] ?? 0) > 0
  return run.world.replicas.flatMap(({ replica, halts }) =>
    halts
      .filter(({ reason }) => reason !== "store-damaged" || !mayRot)
      .map(({ reason, detail }) => `${replica}: ${reason}: ${detail}`),
  )
}

function lastPrimary(run: PrimaryBackupRun) {
  const terms = run.world.replicas.flatMap(({ protocol }) => protocol?.status.term ?? [])
  return terms.toSorted((a, b) => b.term - a.term)[0]?.primary
}

/** Returns the last primary's committed position. */
function committedOf(run: PrimaryBackupRun): number {
  const primary = lastPrimary(run)
  return run.world.replicas.find(({ replica }) => replica === primary)?.protocol?.status.term?.committed ?? 0
}

/** Reports non-voters that the last term still lists as in sync or as the primary. */
function voteless(run: PrimaryBackupRun): ReadonlyArray<string> {
  const { voters } = run.world.operator.stated
  const terms = run.world.replicas.flatMap(({ protocol }) => protocol?.status.term ?? [])
  const last = terms.toSorted((a, b) => b.term - a.term)[0]
  const counted = new Set([...(last?.inSync ?? []), ...(last?.primary === undefined ? [] : [last.primary])])
  return [...counted]
    .filter((replica) => !voters.includes(replica))
    .map((replica) => `${replica} is not a voter, but is still in sync or the primary in term ${last?.term}`)
}

/** Returns the final states of the replicas in the roster. The primary does not replicate to any others. */
function finalStates(run: PrimaryBackupRun) {
  const { voters, standbys } = run.world.operator.stated
  const listed = run.world.replicas.filter(({ replica }) => [...voters, ...standbys].includes(replica))
  return listed.flatMap(({ replica, protocol }) => {
    const { term } = protocol?.status ?? {}
    const end = run.chronicle.historyOf(replica).at(-1)?.record
    return protocol === undefined || term === undefined
      ? []
      : [
          {
            replica,
            applied: term.committed,
            chain: `${end?.term}/${end?.position} under ${term.primary} in ${term.term}`,
            stateDigest: protocol.status.stateDigest(),
          },
        ]
  })
}

/** Reports client errors that the scenario's faults cannot explain. */
function unexplained(
  records: ReadonlyArray<CallRecord>,
  scenario: PrimaryBackupScenario,
): ReadonlyArray<string> {
  const { events, changes, network, deadlineMs, setting, sessionLimits } = scenario
  const isDisturbed = events.length > 0 || changes.length > 0 || network.loss > 0 || network.straggling > 0
  const isSlow = deadlineMs < 5000 && ((setting.lingering ?? 0) > 0 || network.delayMeanMs > 5)
  const evicts = forgets(sessionLimits)
  const isExplained = (error: LockstepError): boolean => {
    if (error instanceof Diverged) return false
    if (error instanceof NotEnoughReplicas) return isDisturbed
    // sessions survive like all acknowledged writes, unless they were lost with an asynchronous primary
    if (error instanceof SessionExpired) return evicts || setting.replication === "asynchronous"
    return isDisturbed || isSlow || evicts
  }
  return records.flatMap(({ id, errors }) =>
    errors.filter((error) => !isExplained(error)).map((error) => `${id}: ${error.name}: ${error.message}`),
  )
}

/** Requires a minimum number of completed calls if the faults left the group available most of the time. */
function idle(run: PrimaryBackupRun): ReadonlyArray<string> {
  const { scenario, records, healedAtMs, clients } = run.world
  const { events, changes, durationMs, setting, network, sessionLimits } = scenario
  const failoverMs = 3 * (setting.timing.leaseMs ?? 0) + 1000
  const lostMs =
    events.reduce((sum, fault) => sum + failoverMs + 4 * fault.durationMs, 0) +
    changes.reduce((sum, change) => sum + failoverMs + change.copiedAfterMs, 0)
  const isHopeless = network.loss > 0 || network.straggling > 0 || sessionLimits.sessionsMax < clients.length
  const floor = lostMs < durationMs / 2 && !isHopeless ? clients.length : 0
  const answered = records.filter(({ returnedAtMs = Infinity }) => returnedAtMs < healedAtMs).length
  return answered < floor
    ? [`only ${answered} calls completed during the fault phase; expected at least ${floor}`]
    : []
}

function primariesOf(run: PrimaryBackupRun, lost: number): Readonly<Record<string, number>> {
  const { succession, degradedCommands } = run
  const { replicas } = run.world
  const truncated = replicas.reduce((sum, { protocol }) => sum + (protocol?.status.term?.truncated ?? 0), 0)
  return {
    failovers: succession.failovers,
    handovers: succession.handovers,
    "degraded commands": degradedCommands,
    "answers lost within windows": lost,
    "records let go": truncated,
    "checkpoints fetched": replicas.reduce((sum, { transfers }) => sum + transfers, 0),
  }
}
