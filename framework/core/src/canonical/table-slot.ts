import type { TableContents } from "../table/contents.ts"
import type { PageReader } from "../table/page-tree.ts"
import type { ValueClasses } from "./value-class.ts"

/** The inside of a `Table`, which only the framework reaches. */
export interface TableSlot {
  contents: TableContents
  /** Undefined in a unit test, where every value class of the process counts. */
  values: ValueClasses | undefined
  /** Undefined until a replica binds the table to its actor. A `"sealed"` table refuses every read and write. */
  binding: TableBinding | "sealed" | undefined
}

/** Connects a table with its actor's pages. */
export interface TableBinding extends PageReader {
  /** True once the call has ended. The table and its ranges then refuse every read and write. */
  readonly isClosed?: boolean
  /** Counts a write towards the limits of the running call. Returns the limit that it exceeds, if any. */
  charge(bytes: number, tree: number | undefined, leaf: number | undefined): string | undefined
}

/** The state that all copies of the framework in a process share. */
interface SharedTables {
  readonly slots: WeakMap<object, TableSlot>
  /** Returns the value classes of the actor whose code is running. */
  runningValues: () => ValueClasses | undefined
}

const SHARED = Symbol.for("lockstep/tables")

export const sharedTables: SharedTables = Reflect.get(globalThis, SHARED) ?? {
  slots: new WeakMap(),
  runningValues: () => undefined,
}
Object.defineProperty(globalThis, SHARED, { value: sharedTables, configurable: true })

/** Returns undefined for anything but a `Table`. Runs no trap of a proxy. */
export function tableSlotOf(value: unknown): TableSlot | undefined {
  return typeof value === "object" && value !== null ? sharedTables.slots.get(value) : undefined
}

/** Returns the fields that are tables, in their order. Runs no getter. */
export function tablesIn(fields: object): Array<readonly [name: string, slot: TableSlot]> {
  const tables: Array<readonly [string, TableSlot]> = []
  for (const name of Object.keys(fields)) {
    const slot = tableSlotOf(Object.getOwnPropertyDescriptor(fields, name)?.value)
    if (slot !== undefined) tables.push([name, slot])
  }
  return tables
}
