import type { ActorDefinition } from "./actor-class.ts"
import { Membrane, type ReadListener } from "./membrane.ts"
import { isActorError } from "./outcome.ts"
import { ignoreRejection, isThenable } from "./promise.ts"

/**
 * Runs synchronous code on a view of an actor, through which the actor cannot change. The cost follows the code's
 * reads, and not the actor's size. The result may contain the actor's own objects. An `ActorError` is rethrown.
 *
 * Returns undefined if the code needs the real actor: it has tried to write, has read more than `readsMax` values,
 * has returned a promise, or has thrown another error, of which a proxy may be the cause.
 */
export function tryReadOnly<Value>(
  definition: ActorDefinition,
  actor: object,
  read: (view: object, membrane: Membrane) => Value,
  readsMax = Number.POSITIVE_INFINITY,
  onRead?: ReadListener,
): { readonly value: Value } | undefined {
  const membrane = new Membrane(definition, readsMax, onRead)
  try {
    const result = membrane.run(() => read(membrane.instanceFor(actor), membrane))
    if (isThenable(result)) {
      ignoreRejection(result)
      return undefined
    }
    const value = membrane.unwrap(result)
    return membrane.isIntact ? { value } : undefined
  } catch (error) {
    if (isActorError(error) && membrane.isIntact) throw error
    return undefined
  }
}
