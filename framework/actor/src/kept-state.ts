import { checkState, type LargeFieldMarks, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { type ActorPages, findLostTable, findStrayTable, treesOf } from "./actor-pages.ts"
import { encodedStateOf } from "./row.ts"

// Replicas vote on the texts in this file. Change them only with `SEMANTICS_VERSION`.

/**
 * Checks what a call has left in an actor, whose prototype was `prototype` before it. Returns the reason to undo the
 * call, or `"copy"` if a copy must replace the actor.
 */
export function checkKeptState(
  definition: ActorDefinition,
  actor: object,
  prototype: unknown,
  marks: LargeFieldMarks,
  pages: ActorPages | undefined,
): Unsupported | "copy" | undefined {
  if (definition.form.kind === "legacy") return undefined // only its checkpoints check a state
  if (Object.getPrototypeOf(actor) === prototype)
    return (
      (definition.hasTables && pages && checkTables(definition, actor, pages)) ||
      checkState(actor, definition.values, marks)
    )
  return new Unsupported(
    "state",
    "has another prototype, as after an assignment to the key __proto__: keep callers' keys in a Map",
  )
}

function checkTables(
  { values, tableFields }: ActorDefinition,
  actor: object,
  { trees }: ActorPages,
): Unsupported | undefined {
  const stray = findLostTable(actor, tableFields) ?? findStrayTable(actor, trees)
  if (stray !== undefined || trees.length === 0 || treesOf(actor).length === trees.length) return stray
  // The pages of a table that has left its field will be deleted, so it must not hide in a large one.
  const state = encodedStateOf(actor, values.wire, { tables: "emptied" })
  return state instanceof Unsupported ? state : undefined
}

export function undoneDetailOf({ message }: { readonly message: string }): string {
  return `the command was undone: ${message}`
}

export function queryChangedDetailOf({ name }: { readonly name: string }): string {
  return `${name} is a query, and changed the actor: make it a command`
}
