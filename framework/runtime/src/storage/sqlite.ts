/** Loads `node:sqlite` on first use, so processes that only run clients never load it. */
export function loadSqlite(): typeof import("node:sqlite") {
  return process.getBuiltinModule("node:sqlite")
}
