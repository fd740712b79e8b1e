import type { RuleFailure } from "../../checkers/check-report.ts"
import { awaitsRescue, type Run, runStatusOf, type Runs, stepsOf } from "@lockstep/replication"

/** Finds the runs that show a mistake in a workflow. It must look after each entry, because runs are forgotten. */
export class RunInspector {
  /** The first mistake. */
  failure: RuleFailure | undefined
  /** The tokens of all runs so far. */
  readonly tokens = new Set<string>()
  readonly #seen = new WeakSet<Run>()

  inspect(runs: Runs): void {
    for (const run of runs.unordered()) {
      if (this.#seen.has(run)) continue
      this.#seen.add(run)
      this.tokens.add(run.token)
      this.failure ??= mistakeOf(run)
    }
  }

  /** Notes an error that is no ActorError, or that Lockstep has thrown for a broken rule. */
  noteBug(run: Pick<Run, "type" | "key" | "member">, error: unknown): void {
    this.failure ??= { rule: NO_BUG, detail: `${nameOf(run)} threw ${String(error)}` }
  }
}

const NO_BUG = "no workflow has a bug"

function mistakeOf(run: Run): RuleFailure | undefined {
  const { mismatch } = runStatusOf(run, "simulated")
  // `onFailure` suspends a run for a simulated outage too. If a bug is the cause, `noteBug` has it.
  // A run whose code the log has skipped is suspended until its quarantine ends.
  if (mismatch !== undefined && !awaitsRescue(run) && !mismatch.startsWith("Stuck: "))
    return {
      rule: "every run can be replayed",
      detail: `${nameOf(run)} was suspended at ${mismatch}. A workflow may depend only on its arguments, its context and the results of its steps`,
    }
  const unlinked = stepsOf(run).find((step) => step.error === "Unlinked")
  // A class may throw that code too, but not with the engine's explanation.
  if (
    unlinked !== undefined &&
    (run.history + run.pending).includes("is neither in this group nor in a linked one")
  )
    return {
      rule: "every step can be sent",
      detail: `${nameOf(run)} calls ${unlinked.target}. List that class in the option \`classes\``,
    }
  return undefined
}

function nameOf({ type, key, member }: Pick<Run, "type" | "key" | "member">): string {
  return `${type}(${JSON.stringify(key)}).${member}`
}
