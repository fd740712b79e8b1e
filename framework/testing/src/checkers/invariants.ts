import { type ActorDefinition, defineAll } from "@lockstep/actor"
import type { Findings } from "./findings.ts"
import { watchedBuild, type Workload } from "../workloads/workload.ts"

/**
 * Checks a class's own invariants after every command, on the replica that executes it. Used by modes that
 * have no single history to replay.
 */
export class Invariants {
  /** Maps each violated invariant to the first command that violated it. */
  readonly #broken = new Map<string, string>()

  /**
   * Returns the workload's class definitions, wrapped to check the invariants after each command. Replicas
   * must execute these.
   */
  watching({ actorClass, invariants }: Workload): ReadonlyMap<string, ActorDefinition> {
    return watchedBuild(defineAll([actorClass]), (actor, member) => {
      for (const [name, holds] of invariants)
        if (!this.#broken.has(name) && !holds(actor)) this.#broken.set(name, member)
    })
  }

  judge(findings: Findings): void {
    for (const [name, member] of this.#broken)
      findings.found(`the class's own invariant: ${name}`, [`after ${member}`])
  }
}
