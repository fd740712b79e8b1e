import type { DeadLetter } from "@lockstep/replication"
import type { CheckReport } from "../checkers/check-report.ts"
import type { CallRecord } from "../cluster/caller.ts"
import { addressOf, isDoomed, tokenOf } from "../workloads/payments.ts"
import { countCallsByOutcome, describeReplicaInvariantFailures, Findings } from "../world-checks/findings.ts"
import { checkDelivery, checkLedgers, receivedBy, withoutMessages } from "../world-checks/ledgers.ts"
import type { SimulatedGroup } from "./group.ts"
import type { SplitRun } from "./run.ts"
import type { SplitAudit } from "./settlement.ts"
import { accountsOf } from "./workload.ts"

/** Runs the checkers that all modes share on a finished world of splits. `isBuried` tells the dead letters with the `excuse`. */
export function checkSplitRun(
  { deployment, audit }: SplitRun,
  isBuried: (letter: DeadLetter) => boolean,
  excuse: string,
): CheckReport {
  const { groups, live, records } = deployment
  const findings = new Findings()
  for (const group of groups) checkReplicas(group, findings)
  findings.failures.push(...deployment.findings.failures)
  findings.report(
    "no message reaches a partition that does not own its actor",
    deployment.deadLetters.flatMap(({ code, delivery }) =>
      code === "Misrouted" ? delivery.message.key : [],
    ),
  )
  if (audit !== undefined) {
    const buried = audit.letters.filter(isBuried)
    findings.excuse(excuse, buried.length)
    const ledgers = withoutMessages(audit.ledgers, buried)
    const failed = audit.letters.filter((letter) => !isBuried(letter) || isDoomed(letter))
    const holds = audit.holds.filter((key) => !buried.some(({ delivery }) => delivery.message.key === key))
    checkLedgers({ ledgers, holds }, findings)
    checkDelivery(ledgers, { letters: failed, dropped: new Set() }, findings)
    for (const group of groups) checkFinalState(group, findings)
    for (const [group, calls] of records) checkCalls(group, calls, { ...audit, buried }, findings)
    if (deployment.hasSkippedDay) findings.excuse("unchecked: idempotency keys, after a day")
    else for (const [group, calls] of records) checkIdempotency(group, calls, findings)
  }
  const ledgers = [...(audit?.ledgers.values() ?? [])]
  return {
    failures: findings.failures,
    excused: findings.excused,
    ...countCallsByOutcome([...records.values()].flat()),
    checked: {
      order: [...(audit?.stamps.values() ?? [])].flat().length,
      linearizability: 0,
      convergence: live.reduce((sum, { world }) => sum + world.log.entries().length, 0),
      tail: ledgers.length,
      messages: ledgers.flatMap((ledger) => receivedBy(ledger).concat(ledger.matured, ledger.doomed)).length,
    },
    primaries: {},
    outOfSteps: 0,
  }
}

function checkReplicas({ partitions }: SimulatedGroup, findings: Findings): void {
  for (const { name, world, correctHosts } of partitions) {
    findings.report(
      "no internal assertion of the framework fails",
      describeReplicaInvariantFailures(world).map((detail) => `${name}: ${detail}`),
    )
    findings.report(
      "no replica halts while the log is intact",
      correctHosts.flatMap(({ replica }) =>
        replica.halts.map(({ reason, detail }) => `${name}: ${reason}: ${detail}`),
      ),
    )
  }
}

function checkFinalState({ partitions, monitor, plan }: SimulatedGroup, findings: Findings): void {
  for (const { name, index, status, outbox } of partitions.slice(0, monitor.count)) {
    const view = status?.split?.()
    if (view?.partitions !== monitor.count || view.state.phase._tag !== "Open")
      findings.report("an attempt is split everywhere or nowhere", [
        `${name} is ${view?.state.phase._tag} with ${view?.partitions} of ${monitor.count} partitions`,
      ])
    if ((outbox?.lastNumber ?? 0) < (monitor.inheritedNumbers.get(index) ?? 0))
      findings.report("a child uses no number of an inherited row again", [name])
    if (plan.isRateLimited && status?.rateLimits?.().length !== 1)
      findings.report("a child inherits the rate limits", [name])
  }
}

function checkCalls(
  group: SimulatedGroup,
  calls: ReadonlyArray<CallRecord>,
  audit: SplitAudit & { readonly buried: ReadonlyArray<DeadLetter> },
  findings: Findings,
): void {
  const arrived = new Set<unknown>(
    [...audit.ledgers.values()].flatMap(receivedBy).concat(audit.buried.map(tokenOf)),
  )
  for (const { id, call, output, tookEffect } of calls) {
    const isReturned = output !== undefined && "returned" in output
    const result = isReturned ? group.plainResultOf(output.returned) : undefined
    if (call.member === "stamp") {
      const account = accountsOf(group.name).find(({ key }) => key === call.key)
      const stamps = (account && audit.stamps.get(addressOf(account))) ?? []
      const found = [...stamps.keys()].filter((index) => stamps[index] === call.args[0])
      const isUnknown = output === undefined && tookEffect !== "no"
      if (isUnknown ? found.length > 1 : found.join() !== (isReturned ? String(result) : ""))
        findings.report("a call executes at most once, and exactly once if it returns", [
          `${id} has returned ${String(result)}, and is stamp [${found.join()}]`,
        ])
    }
    if (isReturned && call.member === "pay" && !arrived.has(result))
      findings.report("an acknowledged payment arrives", [`call ${id} returned ${String(result)}`])
  }
}

function checkIdempotency(group: SimulatedGroup, calls: ReadonlyArray<CallRecord>, findings: Findings): void {
  const redeemed = new Map<string, unknown>()
  for (const { id, call, output } of calls) {
    if (call.member !== "redeem" || output === undefined || "threw" in output) continue
    const result = group.plainResultOf(output.returned)
    if ((redeemed.get(call.key) ?? result) !== result)
      findings.report("an idempotency key outlives its deleted actor", [`call ${id} has executed again`])
    redeemed.set(call.key, result)
  }
}
