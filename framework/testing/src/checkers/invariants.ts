import { type ActorDefinition, defineAll } from "@lockstep/actor"
import type { Findings } from "./findings.ts"
import { watchedBuild, type Workload } from "../workloads/workload.ts"

/** A class's own invariants, where there is no one history to replay: they are looked at wherever a command runs. */
export class Invariants {
  /** Those that did not hold, with the first command after which that was so. */
  readonly #broken = new Map<string, string>()

  /** What replicas are to execute. */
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
