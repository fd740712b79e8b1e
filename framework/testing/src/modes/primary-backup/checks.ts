import { defineActor } from "@lockstep/actor"
import { checkBrokenLogDetected } from "../../world-checks/broken-log.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import { historyUpTo, type TermAnnouncement } from "./history-recorder.ts"
import { checkDeadLetters, deadLettersOf, isCausedByCrashes } from "../../world-checks/dead-letters.ts"
import { checkConvergence } from "../../checkers/convergence.ts"
import {
  describeReplicaInvariantFailures,
  countCallsByOutcome,
  countCallsAfterHealing,
  Findings,
  checkRunLinearizability,
  operationHistoryOfRun,
  describeRefusedCommands,
} from "../../world-checks/findings.ts"
import { checkBoundedStaleness } from "./freshness.ts"
import { checkLoneFault } from "../../world-checks/lone-fault.ts"
import type { CheckReport } from "../../checkers/check-report.ts"
import { checkMail, MAIL_WORKLOAD } from "./mail-workload.ts"
import { checkLossWasReported, lostCalls } from "./loss.ts"
import { checkOnePrimaryPerTerm, checkNewPrimariesContinueHistory } from "./primaries.ts"
import { checkResultsAgainstLog, checkLogOrder } from "../../world-checks/order.ts"
import { executedCommandsOfJournalRecord, type ReplayResult, replayHistory } from "./replay.ts"
import type { PrimaryBackupRun } from "./run.ts"
import { clockErrorBounds, copiesMinOf } from "./scenario.ts"
import { hasUnmountedDisks } from "../../scenario/unmounted-disks.ts"
import { checkTail } from "../../checkers/tail.ts"
import { definitionsOf } from "../../workloads/workload.ts"

/** Runs all checkers on a finished primary-backup simulation. */
export function checkPrimaryBackupRun(run: PrimaryBackupRun): CheckReport {
  const { world, recorder } = run
  const { scenario, records } = world
  const findings = new Findings()
  const survives = scenario.purpose === "survive"

  findings.report("no internal assertion of the framework fails", describeReplicaInvariantFailures(world))
  if (survives) findings.report("no command is rejected by the framework", describeRefusedCommands(records))
  checkDeadLetters(world, world.replicas, findings)
  findings.report("each term has at most one primary", checkOnePrimaryPerTerm(announcementsOf(run)))
  if (scenario.purpose === "broken-log")
    findings.report("replicas detect a corrupted log and halt", checkBrokenLogDetected(world))
  else {
    findings.report("replicas that read the same log agree on its contents", run.agreement.disagreements())
    findings.report(
      "replicas that store the same record agree on its bytes and on all earlier records",
      recorder.disagreements,
    )
    findings.report("a lease ends before the log elects another primary", [...run.lateLeases])
    findings.report("no command appears twice in a replica's records", findDuplicateCommands(run))
    findings.report(
      "each acknowledged write is on the required number of disks",
      run.durability?.violations ?? [],
    )
  }
  const lost = survives ? checkResults(run, findings) : []
  const isWhole = survives && checkSuccession(run, findings) && lost.length === 0
  const linearizable = isWhole ? checkRunLinearizability(world, findings) : undefined
  findings.excuse("an asynchronous failover loses the latest writes", lost.length)
  if (survives) checkRecovery(run, findings)
  return {
    failures: findings.failures,
    excused: findings.excused,
    ...countCallsByOutcome(records),
    checked: {
      order: survives ? records.length : 0,
      linearizability: linearizable === undefined ? 0 : operationHistoryOfRun(world).length,
      convergence: survives ? committedOf(run) : 0,
      availability: survives ? run.availability.checkedCalls : 0,
      tail: survives ? run.world.callers.length : 0,
      freshness: isWhole ? records.filter(({ reads }) => typeof reads === "object").length : 0,
    },
    primaries: primariesOf(run, lost.length),
    outOfSteps: linearizable?._tag === "OutOfSteps" ? 1 : 0,
  }
}

/** Checks that each primary continues an earlier one. Returns false if lost writes may have returned. */
function checkSuccession({ world, recorder, succession }: PrimaryBackupRun, findings: Findings): boolean {
  const isLossy = world.scenario.setting.replication === "asynchronous"
  // a disk restored from an old backup can bring back writes that were lost with an earlier primary
  if (isLossy && (world.faults["disk-rolled-back"] ?? 0) > 0) {
    findings.excuse("unchecked: the order of writes, after an old copy of an asynchronous disk")
    return false
  }
  const uncleanTerms = [...succession.uncleanTerms]
  findings.report(
    "a new primary's history is a prefix of the previous primary's history",
    // any replica that holds all acknowledged writes may become the next primary, even one that missed an election
    checkNewPrimariesContinueHistory(recorder.terms, recorder.announcements, {
      mayPassOver: !isLossy,
      uncleanTerms,
    }),
  )
  if (uncleanTerms.length > 0) findings.excuse("unchecked: linearizability, after an unclean election")
  return uncleanTerms.length === 0
}

/** Checks that the group has kept serving, and has recovered from its faults. */
function checkRecovery(run: PrimaryBackupRun, findings: Findings): void {
  const { world } = run
  findings.report("no replica halts while the log is intact", findUnexpectedHalts(run, findings))
  run.availability.check(findings)
  // a slow backup leaves the in-sync set only if a majority remains
  const { setting } = world.scenario
  if (setting.replicas > Math.max(2, copiesMinOf(setting))) checkLoneFault(world, findings)
  findings.report(
    "a replica that was removed from the voters is neither the primary nor an in-sync backup",
    findNonVotersInSync(run),
  )
  findings.report("replicas converge", checkConvergence(finalStates(run), { lastSeq: committedOf(run) }))
  findings.report(
    "every caller is served after the last fault",
    checkTail(countCallsAfterHealing(world, findings)),
  )
  findings.report("some calls complete while faults are being injected", checkProgress(run, findings))
}

/**
 * Checks the results of all calls against the journal records of the last primary.
 *
 * Returns the calls that a failover lost. These are the acknowledged commands that are missing from those
 * records, plus the queries that saw the effects of such commands. Only asynchronous replication may lose
 * commands. With any other kind of replication, the returned list is empty.
 */
function checkResults(run: PrimaryBackupRun, findings: Findings): ReadonlyArray<CallRecord> {
  const { recorder } = run
  const { records, scenario, workload } = run.world
  const { setting } = scenario
  const { actorClass, invariants, refusals } = workload
  const definition = defineActor(actorClass)
  const primary = lastPrimary(run)
  const history = primary === undefined ? [] : recorder.historyOf(primary)
  const definitions = definitionsOf(workload)
  const final = replayHistory(history, { records, definition, definitions, invariants, refusals })
  for (const [name, detail] of final.broken) findings.report(`user-defined invariant: ${name}`, [detail])
  findings.report("each recorded outcome matches a sequential replay of the commands", final.wrong)
  findings.report("a message executes only once it is committed", run.handlers.check(history, definitions))
  if (workload === MAIL_WORKLOAD)
    findings.report(
      "messages and timers execute exactly once, in order",
      checkMail(history, records, deadLettersOf(run.world.replicas).filter(isCausedByCrashes)),
    )
  if (setting.replication !== "asynchronous") {
    const exact = records.filter(({ reads }) => typeof reads !== "object")
    findings.report("each call's result matches a replay of the primary's records", [
      ...checkLogOrder(exact, final.executions),
      ...checkResultsAgainstLog(
        records.filter(({ reads }) => typeof reads === "object"),
        final.executions,
      ),
    ])
    const rateError = clockErrorBounds(setting).rate
    findings.report(
      "no query returns data older than its staleness bound",
      checkBoundedStaleness(records, { rateError }),
    )
    return []
  }
  const lost = lostCalls(records, final.executions)
  const losses = lost.map(({ id }) => `${id} was acknowledged and then lost`)
  if (hasUnmountedDisks(scenario)) findings.report("a start on empty folders loses no write", losses)
  const kept = records.filter((record) => !lost.includes(record))
  const commands = kept.filter(({ reads }) => reads === undefined)
  const queries = kept.filter(({ reads }) => reads !== undefined)
  const queriesOfLostWrites = queries.filter(
    (query) => checkResultsAgainstLog([query], final.executions).length > 0,
  )
  findings.report(
    "a failover that loses an acknowledged write reports the possible loss",
    checkLossWasReported([...lost, ...queriesOfLostWrites], recorder.announcements),
  )
  findings.report("each call's result matches a replay of the primary's records", [
    ...checkResultsAgainstLog(commands, final.executions),
    ...findQueriesMatchingNoHistory(queries, [
      final,
      // a query may have read a history that was later abandoned
      ...recorder.branchTips.map((end) =>
        replayHistory(historyUpTo(end), { records, definition, invariants }),
      ),
    ]),
  ])
  return [...lost, ...queriesOfLostWrites]
}

/**
 * Returns a message for each query whose result is wrong in all of the replayed `histories`. A history is a
 * sequence of journal records that some replica held during the run.
 */
function findQueriesMatchingNoHistory(
  queries: ReadonlyArray<CallRecord>,
  histories: ReadonlyArray<ReplayResult>,
): ReadonlyArray<string> {
  return queries.flatMap((query) => {
    const [wrong = [], ...others] = histories.map(({ executions }) =>
      checkResultsAgainstLog([query], executions),
    )
    return others.some((other) => other.length === 0) ? [] : wrong
  })
}

/**
 * Returns the replicas' reports of which replica is the primary in each term. If the scenario corrupts the
 * log, some replicas may legitimately disagree, so their reports are omitted. Those replicas are the target
 * of the corruption and every replica that halted.
 */
function announcementsOf(run: PrimaryBackupRun): ReadonlyArray<TermAnnouncement> {
  const { recorder } = run
  const { scenario, replicas } = run.world
  const { brokenLog } = scenario
  if (brokenLog === undefined) return recorder.announcements
  const reading = replicas.filter(({ halts }, i) => halts.length === 0 && i !== brokenLog.target)
  return recorder.announcements.filter(({ replica }) => reading.some((other) => other.replica === replica))
}

/** Reports commands that appear twice in a replica's final history. */
function findDuplicateCommands(run: PrimaryBackupRun): ReadonlyArray<string> {
  return run.world.replicas.flatMap(({ replica }) => {
    const seen = new Set<string>()
    return run.recorder
      .historyOf(replica)
      .flatMap(({ record }) =>
        executedCommandsOfJournalRecord(record).map(({ id }) => [id, record.position] as const),
      )
      .filter(([id]) => seen.size === seen.add(id).size)
      .map(([id, position]) => `${replica}: command ${id} appears a second time at position ${position}`)
  })
}

function findUnexpectedHalts(run: PrimaryBackupRun, findings: Findings): ReadonlyArray<string> {
  const mayRot = (run.world.faults["disk-rotten"] ?? 0) > 0
  return run.world.replicas.flatMap(({ replica, halts }) => {
    const unexpected = halts.filter(({ reason }) => reason !== "store-damaged" || !mayRot)
    findings.excuse("damaged disk", halts.length - unexpected.length)
    return unexpected.map(({ reason, detail }) => `${replica}: ${reason}: ${detail}`)
  })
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

/**
 * Checks that replicas which were removed from the voters have also lost their role in replication. Returns a
 * message for each non-voter that the latest term still lists as the primary or as an in-sync backup.
 */
function findNonVotersInSync(run: PrimaryBackupRun): ReadonlyArray<string> {
  const { voters } = run.world.operator.stated
  const terms = run.world.replicas.flatMap(({ protocol }) => protocol?.status.term ?? [])
  const last = terms.toSorted((a, b) => b.term - a.term)[0]
  const counted = new Set([...(last?.inSync ?? []), ...(last?.primary === undefined ? [] : [last.primary])])
  return [...counted]
    .filter((replica) => !voters.includes(replica))
    .map(
      (replica) =>
        `${replica} is not a voter, but term ${last?.term} still lists ${replica} as the primary or as an in-sync backup`,
    )
}

/**
 * Returns the final states of the replicas in the roster. Replicas outside the roster are omitted, because
 * the primary does not replicate to them.
 */
function finalStates(run: PrimaryBackupRun) {
  const { voters, standbys } = run.world.operator.stated
  const listed = run.world.replicas.filter(({ replica }) => [...voters, ...standbys].includes(replica))
  return listed.flatMap(({ replica, protocol }) => {
    const { term } = protocol?.status ?? {}
    const end = run.recorder.historyOf(replica).at(-1)?.record
    return protocol === undefined || term === undefined
      ? []
      : [
          {
            replica,
            applied: term.committed,
            chain: `${end?.term}/${end?.position} under ${term.primary} in ${term.term}`,
            stateDigest:
              protocol.status.stateDigest() + (protocol.status.messaging?.().outbox.digest() ?? ""),
          },
        ]
  })
}

/**
 * Checks that a minimum number of calls completed while faults were being injected. The check applies only if
 * the faults left the group available for most of that time.
 */
function checkProgress(run: PrimaryBackupRun, findings: Findings): ReadonlyArray<string> {
  const { scenario, records, healedAtMs, clients } = run.world
  const { events, changes, durationMs, setting, network, sessionLimits } = scenario
  const failoverMs = 3 * (setting.timing.leaseMs ?? 0) + 1000
  const lostMs =
    events.reduce((sum, fault) => sum + failoverMs + 4 * fault.durationMs, 0) +
    changes.reduce((sum, change) => sum + failoverMs + change.copiedAfterMs, 0)
  const isHopeless = network.loss > 0 || network.straggling > 0 || sessionLimits.sessionsMax < clients.length
  const floor = lostMs < durationMs / 2 && !isHopeless ? clients.length : 0
  const answered = records.filter(({ returnedAtMs = Infinity }) => returnedAtMs < healedAtMs).length
  if (floor === 0 && answered < clients.length) findings.excuse("few calls complete during the faults")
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
    "results lost in asynchronous failovers": lost,
    "rows shipped as deltas": run.recorder.deltas,
    "records truncated": truncated,
    "checkpoints fetched": replicas.reduce((sum, { transfers }) => sum + transfers, 0),
  }
}
