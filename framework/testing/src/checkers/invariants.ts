import { type ActorDefinition, defineActors } from "@lockstep/actor"
import type { Findings } from "./findings.ts"
import { withAfterCommandHook, type Workload } from "../workloads/workload.ts"

/**
 * Checks a class's own invariants after every command, on the replica that executes it. Used by modes that
 * have no single history to replay.
 */
export class InvariantChecker {
  /** Maps each violated invariant to the first command that violated it. */
  readonly #broken = new Map<string, string>()

  /**
   * Returns the workload's class definitions, wrapped to check the invariants after each command. Replicas
   * must execute these.
   */
  instrument({ actorClass, invariants }: Workload): ReadonlyMap<string, ActorDefinition> {
    return withAfterCommandHook(defineActors([actorClass]), (actor, member) => {
      for (const [name, holds] of invariants)
        if (!this.#broken.has(name) && !holds(actor)) this.#broken.set(name, member)
    })
  }

  check(findings: Findings): void {
    for (const [name, member] of this.#broken)
      findings.report(`user-defined invariant: ${name}`, [`after ${member}`])
  }
}
