import { decodeState } from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"
import { encodedStateOf } from "../row.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/**
 * Returns the `this` of a workflow. Commands change the actor while a run waits, so a replay could not see the
 * fields that the first execution saw. Fields are therefore readable only in a condition, whose result is recorded.
 * `read` returns a copy of the actor while a condition runs. `refuse` must throw.
 */
export function createActorView(
  { actorClass, helpers }: ActorDefinition,
  read: () => object | undefined,
  refuse: (problem: string) => never,
): object {
  const refuseChange = (_: object, name: string | symbol): never =>
    refuse(
      `a workflow cannot change this.${String(name)}. Call a command: yield* context.actor(${actorClass.name}, context.key).…`,
    )
  const readAll = (): object =>
    read() ?? refuse(`a workflow can read \`this\` only in context.until(() => …)`)
  return new Proxy(Object.create(actorClass.prototype), {
    get(prototype, name) {
      const actor = read()
      if (actor !== undefined) return Reflect.get(actor, name)
      if (name === "constructor" || (typeof name === "string" && helpers.has(name))) return prototype[name]
      return refuse(
        `a workflow can read this.${String(name)} only in context.until(() => …). To read it now, call a query: yield* context.actor(${actorClass.name}, context.key).…`,
      )
    },
    has: (_, name) => Reflect.has(readAll(), name),
    ownKeys: () => Reflect.ownKeys(readAll()),
    getOwnPropertyDescriptor: (_, name) => Reflect.getOwnPropertyDescriptor(readAll(), name),
    set: refuseChange,
    defineProperty: refuseChange,
    deleteProperty: refuseChange,
  })
}

/** Returns true if a condition has changed its copy of the actor. Restores the copy, which other conditions share. */
export function restoreIfChanged(actor: object, before: Buffer): boolean {
  const after = encodedStateOf(actor)
  if (after instanceof Uint8Array && before.equals(after)) return false
  for (const name of Object.keys(actor)) Reflect.deleteProperty(actor, name)
  Object.defineProperties(actor, Object.getOwnPropertyDescriptors(decodeState(before)))
  return true
}
