import { type ReplicatedDecorator, replicatedDecoratorOf, type ReplicatedOptions } from "@lockstep/actor"
import type { Mode } from "@lockstep/core"
import { stateMachine, type StateMachineMode } from "@lockstep/replication"

const DEFAULT_MODE = stateMachine({ faults: 1, faultModel: "byzantine" })

/**
 * Class decorator that makes instances of the class replicated actors. The options are validated when the
 * class is first hosted or called, not here.
 *
 * Instead of the `mode` option, the class may declare `static readonly mode`. The compiler then knows the
 * mode wherever the class is used.
 *
 * @example
 * ```ts
 * import { Command, Replicated } from "lockstep"
 *
 * @Replicated({ name: "Counter" })
 * class Counter {
 *   count = 0
 *
 *   @Command()
 *   increment(): number {
 *     return ++this.count
 *   }
 * }
 * ```
 */
export function Replicated<ClassMode extends Mode = StateMachineMode>(
  options: ReplicatedOptions<ClassMode>,
): ReplicatedDecorator<ClassMode> {
  return replicatedDecoratorOf(options, DEFAULT_MODE)
}
