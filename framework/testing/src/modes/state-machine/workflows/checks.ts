import { formatRunId, type RunStep } from "@lockstep/actor"
import { eventsOf, type Run, stepsOf } from "@lockstep/replication"
import type { CheckReport } from "../../../checkers/check-report.ts"
import { countCallsByOutcome, Findings } from "../../../world-checks/findings.ts"
import { checkReplicas } from "../linked/checks.ts"
import type { WorkflowPartition } from "./partition.ts"
import type { WorkflowRun } from "./run.ts"
import { type Books, INVERSES, OPENING, quoteOf } from "./sagas.ts"

/** Runs all checkers on a finished simulation of workflows. */
export function checkWorkflowRun(world: WorkflowRun): CheckReport {
  const { partitions, books, surroundings, strayEffectCalls } = world
  const findings = new Findings()
  const runs = partitions.flatMap((partition) => partition.runs)
  for (const partition of partitions) {
    surroundings.monitor.closeHistory(partition, partitions)
    for (const { token, history } of partition.runs) partition.checkForgeries(token, history)
  }
  checkReplicas(world, findings)
  findings.failures.push(...surroundings.monitor.findings.failures)
  if (strayEffectCalls !== 0)
    findings.report("a replay calls no effect", [
      `effects were called ${strayEffectCalls} times without an attempt`,
    ])
  if (books !== undefined) {
    checkTotals(books, findings)
    for (const partition of partitions) checkPartition(partition, books, findings)
  }
  return {
    failures: findings.failures,
    ...countCallsByOutcome(partitions.flatMap((one) => one.world.records)),
    checked: {
      order: 0,
      linearizability: 0,
      convergence: partitions.reduce((sum, one) => sum + one.world.log.entries().length, 0),
      tail: books?.length ?? 0,
      runs: runs.length,
      attempts: partitions.reduce((sum, { attempts }) => sum + attempts, 0),
      compensations: runs.flatMap(stepsOf).filter(({ isUndo }) => isUndo).length,
      suspensions: runs.filter(({ state }) => state === "suspended").length,
    },
    primaries: {},
    outOfSteps: 0,
  }
}

function checkTotals(books: ReadonlyArray<Books>, findings: Findings): void {
  for (const asset of ["money", "goods"] as const) {
    const [total, expected] = [books.reduce((sum, one) => sum + one[asset], 0), books.length * OPENING[asset]]
    if (total !== expected)
      findings.report("money and goods are conserved", [`${asset}: ${total} instead of ${expected}`])
  }
}

function checkPartition(partition: WorkflowPartition, books: ReadonlyArray<Books>, findings: Findings): void {
  const { runs, address, rollout, world } = partition
  const byId = new Map(runs.map((run) => [formatRunId({ ...run, group: address.group }), run]))
  for (const [id, run] of byId) {
    const executed = books.flatMap(({ journal }) => journal.get(id) ?? []).toSorted()
    const subject = `${run.member} ${run.token} is ${run.state} after ${executed.join() || "no command"}`
    checkCompensations(run, findings)
    if (["checkout", "dispatch"].includes(run.member) && !isBalanced(run, executed))
      findings.report("a run completes, or each of its commands is undone exactly once", [subject])
    const isChanged = !executed.includes(quoteOf(rollout?.buildOf(0) ?? 0))
    if (run.member === "lease" && run.state !== (isChanged ? "suspended" : "completed"))
      findings.report("a run is suspended exactly if the build changes a call's arguments", [subject])
  }
  for (const { id, call, output } of world.records)
    if (call.member !== "approve" && output !== undefined && "returned" in output)
      if (typeof output.returned !== "string" || !byId.has(output.returned))
        findings.report("an acknowledged run exists", [`call ${id}`])
  const failed = runs.flatMap(stepsOf).filter(({ isUndo, error }) => isUndo && error !== undefined).length
  const letters = partition.view()?.outbox.deadLetterCount
  if (letters !== failed)
    findings.report("exactly the failed compensations are dead letters", [
      `${failed} have failed, but ${letters} are dead letters`,
    ])
}

/** Judges a checkout by the actors' own records, which are sorted by name. */
function isBalanced({ state }: Run, executed: ReadonlyArray<string>): boolean {
  const outcomes =
    state === "completed"
      ? ["charge,deliver,take"]
      : ["", "charge,refund", "putBack,take", "charge,putBack,refund,take"]
  return outcomes.includes(executed.join())
}

/** Compares the compensations in a history with the steps that have succeeded before them. */
function checkCompensations(run: Run, findings: Findings): void {
  const steps = stepsOf(run)
  const expected: Array<string> = []
  const actual: Array<string> = []
  let begun = 0
  for (const event of eventsOf(run.history)) {
    if (event._tag !== "Begin" && event._tag !== "End") continue
    const step = steps[(event._tag === "Begin" ? ++begun : event.step) - 1]
    if (step?.isUndo === true) actual.push(`${event._tag} ${nameOf(step)}`)
    const inverse = event._tag === "End" && step?.error === undefined ? INVERSES.get(nameOf(step)) : undefined
    if (inverse !== undefined && run.state !== "completed")
      expected.unshift(`Begin ${inverse}`, `End ${inverse}`)
  }
  if (expected.join() !== actual.join())
    findings.report("the compensations of a failed run execute once each, one by one, in reverse", [
      `${run.member} ${run.token} is ${run.state}: expected ${expected.join()}; got ${actual.join()}`,
    ])
}

function nameOf(step: RunStep | undefined): string {
  return step?.target.split(".").at(-1) ?? ""
}
