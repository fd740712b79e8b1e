import {
  type ActorClass,
  type ActorContext,
  type ActorDefinition,
  actorFromState,
  defineActor,
  encodedStateOf,
} from "@lockstep/actor"
import { ActorError, type CanonicalValue, encode, encodeState, Unsupported } from "@lockstep/core"
import { callMethodWithRollback } from "./atomically.ts"
import type { SequentialModel } from "./linearizability.ts"
import { actorNameOf, ReferenceTransaction } from "./reference-transaction.ts"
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
 * import { Command, Replicated } from "lockstep"
 * import { checkLinearizability, classModel } from "lockstep/testing"
 *
 * @Replicated({ name: "Counter" })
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
  return {
    initial: () => encodeState(new definition.actorClass(), wire).toString("latin1"),
    step(state, input, output) {
      const [name, ...args] = input as readonly [string, ...ReadonlyArray<unknown>] // the simulator's input format
      const member = definition.members.get(name)
      if (member === undefined) return undefined
      const actor = actorFromState(definition, Buffer.from(state, "latin1"))
      const argsCopy = copyOf(args) as Array<unknown> // a deep copy: the actor may retain it
      const actual = outputOf(() => copyOf(callMethodWithRollback(definition, member, actor, argsCopy)))
      if (!explains(definition, actual, output)) return undefined
      const after = encodedStateOf(actor, wire)
      return after instanceof Unsupported ? state : after.toString("latin1") // replicas undo such a command
    },
    identify: (state) => state,
  }
}

/**
 * Like {@link classModel}, for all actors of a partition whose classes have transactions. Each `input` is
 * `[method, key, ...arguments]`, and calls `definition`. A state has the canonical bytes of each actor.
 *
 * The model calls `onUnrecorded` if a transaction reads something from its context that a history does not record.
 */
export function partitionModel(
  definition: ActorDefinition,
  definitions: ReadonlyMap<string, ActorDefinition>,
  onUnrecorded: () => void,
): SequentialModel<ReadonlyMap<string, string>> {
  const ofOneActor = classModel(definition)
  const definitionOf = (name: string): ActorDefinition =>
    definitions.get(name.split("\0")[0] ?? "") as ActorDefinition // only these have actors
  const wrapContext = (context: ActorContext): ActorContext =>
    new Proxy(context, {
      get(_, name) {
        if (!REPEATABLE_MEMBERS.has(name)) onUnrecorded()
        return Reflect.get(context, name)
      },
    })
  return {
    initial: () => new Map(),
    step(state, input, output) {
      const [name, key, ...args] = input as readonly [string, string, ...ReadonlyArray<CanonicalValue>] // as documented
      const member = definition.members.get(name)
      if (member === undefined) return undefined
      if (member.transaction === undefined) {
        const actor = actorNameOf(definition.type, key)
        const after = ofOneActor.step(state.get(actor) ?? ofOneActor.initial(key), [name, ...args], output)
        return after === undefined ? undefined : new Map(state).set(actor, after)
      }
      const actors = new Map(
        Array.from(state, ([one, bytes]) => [
          one,
          actorFromState(definitionOf(one), Buffer.from(bytes, "latin1")),
        ]),
      )
      const partition = { actors, definitionOf: (type: string) => definitions.get(type), wrapContext }
      const transaction = new ReferenceTransaction(partition, NOWHERE)
      const actual = outputOf(() => transaction.run({ definition, member, key }, args).result)
      if (!explains(definition, actual, output)) return undefined
      return new Map(
        Array.from(actors, ([one, actor]) => [
          one,
          encodeState(actor, definitionOf(one).values.wire).toString("latin1"),
        ]),
      )
    },
    identify: (state) => JSON.stringify([...state].toSorted(([a], [b]) => (a < b ? -1 : 1))),
  }
}

const NOWHERE = { log: "", seq: 0, index: 0, nowMs: 0, caller: "", session: 0, number: 0 }
const REPEATABLE_MEMBERS: ReadonlySet<unknown> = new Set(["call", "key", "delete", "log"])

function explains({ values }: ActorDefinition, actual: unknown, recorded: unknown): boolean {
  return (
    recorded === undefined || encode(bareCopyOf(actual, values)).equals(encode(bareCopyOf(recorded, values)))
  )
}

function outputOf(run: () => unknown): unknown {
  try {
    return { returned: run() }
  } catch (error) {
    if (error instanceof ActorError) return { threw: error.code }
    return { threw: error instanceof Error ? error.name : "NonError" }
  }
}
