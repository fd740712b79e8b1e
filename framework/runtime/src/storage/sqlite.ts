/** Node's SQLite, loaded when a replica first needs it: whoever only calls does without. */
export function sqlite(): typeof import("node:sqlite") {
  return process.getBuiltinModule("node:sqlite")
}
