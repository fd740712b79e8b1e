import type { SimulationResult } from "./run.ts"

/** Statistics summed over many simulated runs: calls made, faults injected and checks performed. */
export class Totals {
  seeds = 0
  virtualMs = 0
  entries = 0
  answered = 0
  failed = 0
  indeterminate = 0
  outOfSteps = 0
  /** Number of runs that were repeated and gave an identical trace. */
  repeated = 0
  readonly checked: Record<string, number> = {}
  readonly faults: Record<string, number> = {}
  /** Number of would-be violations that each documented limit of the mode explains. */
  readonly excused: Record<string, number> = {}
  readonly purposes: Record<string, number> = {}
  /** Statistics on primary changes. Empty for modes without a primary. */
  readonly primaries: Record<string, number> = {}

  add(run: SimulationResult): void {
    const { judgement, scenario } = run
    this.seeds++
    this.virtualMs += run.virtualMs
    this.entries += run.entries
    this.answered += judgement.answered
    this.failed += judgement.failed
    this.indeterminate += judgement.indeterminate
    this.outOfSteps += judgement.outOfSteps
    sum(this.checked, judgement.checked)
    sum(this.excused, judgement.excused ?? {})
    sum(this.faults, run.faults)
    sum(this.purposes, { [scenario.purpose]: 1 })
    sum(this.primaries, judgement.primaries)
  }

  /** Adds other totals, such as those of a worker process, to these. */
  merge(other: Totals): void {
    this.seeds += other.seeds
    this.virtualMs += other.virtualMs
    this.entries += other.entries
    this.answered += other.answered
    this.failed += other.failed
    this.indeterminate += other.indeterminate
    this.outOfSteps += other.outOfSteps
    this.repeated += other.repeated
    sum(this.checked, other.checked)
    sum(this.excused, other.excused)
    sum(this.faults, other.faults)
    sum(this.purposes, other.purposes)
    sum(this.primaries, other.primaries)
  }
}

function sum(into: Record<string, number>, more: Readonly<Record<string, number>>): void {
  for (const [name, count] of Object.entries(more)) into[name] = (into[name] ?? 0) + count
}
