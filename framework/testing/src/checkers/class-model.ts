import {
  type ActorClass,
  type ActorDefinition,
  actorFromState,
  defineActor,
  encodedStateOf,
} from "@lockstep/actor"
import { ActorError, encode, encodeState, Unsupported } from "@lockstep/core"
import { callMethodWithRollback } from "./atomically.ts"
import type { SequentialModel } from "./linearizability.ts"
import { bareCopyOf, wireCopyOf } from "./value-copies.ts"

/**
 * Builds a sequential model from a replicated class, for {@link checkLinearizability}. The class is its own
 * specification: a result is valid if the class returns it when called by one caller at a time.
 *
 * In the history, each `input` is `[method, ...arguments]`, and each `output` is `{ returned: value }` or
 * `{ threw: code }`. Throws DefinitionError if the class is not an actor class.
 *
 * Model states are the actor's canonical bytes as a string. Only use the model for methods that do not take
 * the context, and use neither the clock nor `Math.random`, because a history does not record their values.
 *
 * @example
 * ```ts
 * import { Command, Replicated, stateMachine } from "lockstep"
 * import { checkLinearizability, classModel } from "lockstep/testing"
 *
 * @Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
 * class Counter {
 *   value = 0
 *
 *   @Command()
 *   add(amount: number): number {
 *     return (this.value += amount)
 *   }
 * }
 *
 * const history = [{ client: "c1", key: "a", call: 0, return: 5, input: ["add", 2], output: { returned: 2 } }]
 * console.log(checkLinearizability(history, classModel(Counter))._tag) // "Linearizable"
 * ```
 */
export function classModel(actorClass: ActorClass | ActorDefinition): SequentialModel<string> {
  const definition = typeof actorClass === "function" ? defineActor(actorClass) : actorClass
  const { wire } = definition.values
  const copyOf = (value: unknown): unknown => wireCopyOf(value, definition.values)
  const bytesOf = (output: unknown): Buffer => encode(bareCopyOf(output, definition.values))
  return {
    initial: () => encodeState(new definition.actorClass(), wire).toString("latin1"),
    step(state, input, output) {
      const [name, ...args] = input as readonly [string, ...ReadonlyArray<unknown>] // the simulator's input format
      const member = definition.members.get(name)
      if (member === undefined) return undefined
      const actor = actorFromState(definition, Buffer.from(state, "latin1"))
      const argsCopy = copyOf(args) as Array<unknown> // a deep copy: the actor may retain it
      const actual = outputOf(() => copyOf(callMethodWithRollback(definition, member, actor, argsCopy)))
      if (output !== undefined && !bytesOf(actual).equals(bytesOf(output))) return undefined
      const after = encodedStateOf(actor, wire)
      return after instanceof Unsupported ? state : after.toString("latin1") // replicas undo such a command
    },
    identify: (state) => state,
  }
}

function outputOf(run: () => unknown): unknown {
  try {
    return { returned: run() }
  } catch (error) {
    if (error instanceof ActorError) return { threw: error.code }
    return { threw: error instanceof Error ? error.name : "NonError" }
  }
}
