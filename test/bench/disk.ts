import { existsSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"

/** The disk use of a replica's store. */
export interface StoreSize {
  /** The size of the database file plus its write-ahead log. */
  readonly fileBytes: number
  readonly walBytes: number
  /** The number and size of the rows in all retained checkpoints. */
  readonly rows: number
  readonly rowBytes: number
  /** The size of the free pages. */
  readonly freeBytes: number
}

/** Returns the size of the store in this directory. The store may be in use. */
export function storeSize(directory: string): StoreSize {
  const files = readdirSync(directory).map((file) => join(directory, file))
  const size = (ending: string): number =>
    files.filter((file) => file.endsWith(ending)).reduce((sum, file) => sum + statSync(file).size, 0)
  const [database] = files.filter((file) => file.endsWith(".sqlite")).map(contentOf)
  const content = database ?? { rows: 0, rowBytes: 0, freeBytes: 0 }
  return { fileBytes: size(".sqlite") + size("-wal"), walBytes: size("-wal"), ...content }
}

function contentOf(file: string): Pick<StoreSize, "rows" | "rowBytes" | "freeBytes"> {
  const database = new DatabaseSync(file, { readOnly: true })
  try {
    const number = (sql: string): number => Number(Object.values(database.prepare(sql).get() ?? {})[0])
    return {
      rows: number("SELECT count(*) FROM row"),
      rowBytes: number("SELECT coalesce(sum(length(bytes)), 0) FROM row"),
      freeBytes: number("PRAGMA freelist_count") * number("PRAGMA page_size"),
    }
  } finally {
    database.close()
  }
}

/** Returns the store's size with full pages. SQLite leaves free space in pages, and never returns it. */
export function packedBytes(directory: string): number {
  const file = readdirSync(directory).find((name) => name.endsWith(".sqlite"))
  if (file === undefined) return 0
  const database = new DatabaseSync(join(directory, file))
  const packed = join(directory, "packed")
  try {
    database.prepare("VACUUM INTO ?").run(packed)
    return statSync(packed).size
  } finally {
    database.close()
    rmSync(packed, { force: true })
  }
}

/** Returns the current and peak memory of a process, or undefined without /proc. */
export function processMemory(
  pid: number,
): { readonly rssBytes: number; readonly peakBytes: number } | undefined {
  const file = `/proc/${pid}/status`
  if (!existsSync(file)) return undefined
  const text = readFileSync(file, "utf8")
  const kilobytes = (field: string): number => Number(new RegExp(`^${field}:\\s+(\\d+)`, "m").exec(text)?.[1])
  return { rssBytes: kilobytes("VmRSS") * 1024, peakBytes: kilobytes("VmHWM") * 1024 }
}
