import { randomUUID } from "node:crypto"
import type { OperatorCall } from "@lockstep/actor"
import { decodeState, encode, encodeState, Table, tablesIn } from "@lockstep/core"
import type { LiveClass } from "./live-project.ts"
import type { Fields } from "./value.ts"

/**
 * Lets the replicas migrate a copy of an actor's fields. Returns undefined if they need no migration.
 *
 * A migration can only keep, rename or drop a table, so no entry travels. A marker stands for each table, and the result
 * has the given table wherever its marker has arrived.
 */
export async function migratedFields(
  live: LiveClass,
  { key, version, fields }: { readonly key: string; readonly version: number; readonly fields: Fields },
): Promise<Fields | undefined> {
  const marker = randomUUID()
  const markers = tablesIn(fields).map(([name]) => [name, new Table([[marker, name]])])
  const state = encodeState({ ...fields, ...Object.fromEntries(markers) })
  const answer = await live.send(key, encode(["check", state, version] satisfies OperatorCall))
  if (!(answer instanceof Uint8Array)) return undefined
  const migrated: Fields = decodeState(answer)
  for (const [name, table] of Object.entries(migrated))
    if (table instanceof Table && table.has(marker)) migrated[name] = fields[String(table.get(marker))]
  return migrated
}
