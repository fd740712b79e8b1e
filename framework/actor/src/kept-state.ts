import { checkState, type LargeFieldMarks, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"

// Replicas vote on the texts in this file. Change them only with `SEMANTICS_VERSION`.

/**
 * Checks what a call has left in an actor, whose prototype was `prototype` before it. Returns the reason to undo the
 * call, or `"copy"` if a copy must replace the actor.
 */
export function checkKeptState(
  { values }: ActorDefinition,
  actor: object,
  prototype: unknown,
  marks: LargeFieldMarks,
): Unsupported | "copy" | undefined {
  if (Object.getPrototypeOf(actor) === prototype) return checkState(actor, values, marks)
  return new Unsupported(
    "state",
    "has another prototype, as after an assignment to the key __proto__: keep callers' keys in a Map",
  )
}

export function undoneDetailOf({ message }: Unsupported): string {
  return `the command was undone: ${message}`
}
