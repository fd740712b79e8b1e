import type { ActorDefinition } from "@lockstep/actor"
import type { Findings } from "./findings.ts"
import { definitionsOf, withAfterCommandHook, type Workload } from "../workloads/workload.ts"

/**
 * Checks an actor class's user-defined invariants after every command, on the replica that executed the
 * command. Used for replication modes that have no single order of commands, so that a checker cannot replay
 * the commands afterwards.
 */
export class InvariantChecker {
  /** Maps each violated invariant to the first command that violated it. */
  readonly #broken = new Map<string, string>()

  /**
   * Returns the workload's actor class definitions, wrapped so that the invariants are checked after each
   * command. The simulated replicas must use the returned definitions instead of the originals.
   */
  instrument(workload: Workload): ReadonlyMap<string, ActorDefinition> {
    return withAfterCommandHook(definitionsOf(workload), (actor, member) => {
      for (const [name, holds] of workload.invariants)
        if (!this.#broken.has(name) && !holds(actor)) this.#broken.set(name, member)
    })
  }

  check(findings: Findings): void {
    for (const [name, member] of this.#broken)
      findings.report(`user-defined invariant: ${name}`, [`after ${member}`])
  }
}
