import { type ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import { OPERATOR_SOURCE } from "./roster.ts"

/**
 * The actor class versions that a group currently uses to execute log entries: one version number for each
 * actor type.
 */
export interface Schema {
  /**
   * The schema's sequence number, which grows by one with each schema change in the log.
   *
   * - 0: the log records no schema. Each replica uses the class versions declared in the code that it runs.
   * - 1: the first recorded schema. It applies from the start of the log.
   * - 2 or more: the schema applies from the position of the log entry that recorded it.
   */
  readonly number: number
  /**
   * The version of each actor class, keyed by actor type. The map lists all classes, not only those that
   * changed.
   */
  readonly versions: ReadonlyMap<string, number>
}

/** Maximum number of classes in a schema. */
export const SCHEMA_ACTOR_TYPES_MAX = 1024
/** Maximum length of an actor type name, in characters. Matches the limit in class definitions. */
const TYPE_LENGTH_MAX = 128

/**
 * Validates a log entry that proposes a new schema. Returns the reason to reject the entry, or undefined if
 * the new schema takes effect.
 *
 * The decision depends only on the log, so all replicas decide alike, whichever code they run. The new
 * schema's number must be the current number plus one. Of two concurrent changes, only the first therefore
 * succeeds.
 */
export function schemaRejectionReason(
  next: Schema,
  context: { readonly source: string; readonly current: Schema },
): string | undefined {
  const { source, current } = context
  if (source !== OPERATOR_SOURCE) return `${source} is not an operator`
  if (next.number !== current.number + 1)
    return `the new schema has number ${next.number}, expected ${current.number + 1} (the current schema's number plus 1)`
  if (next.versions.size === 0) return "the new schema lists no classes"
  for (const [type, version] of next.versions)
    if (version < 1) return `the version of ${type} must be a positive integer, got ${version}`
  if (current.number === 0) return undefined // the log records no earlier versions to compare with
  for (const [type, version] of current.versions) {
    const after = next.versions.get(type)
    if (after !== undefined && after < version)
      return `the new schema would downgrade ${type} from version ${version} to ${after}`
  }
  return areClassVersionsEqual(current.versions, next.versions)
    ? "the new schema is identical to the current one"
    : undefined
}

/** Whether both maps have the same classes with the same versions. */
export function areClassVersionsEqual(a: Schema["versions"], b: Schema["versions"]): boolean {
  return a.size === b.size && [...a].every(([type, version]) => b.get(type) === version)
}

export function writeSchema(writer: ByteWriter, { number, versions }: Schema): void {
  writer.varint(number)
  writer.varint(versions.size)
  // Sort, because replicas attest these bytes and may list their classes in any order.
  for (const [type, version] of [...versions].toSorted(([a], [b]) => (a < b ? -1 : 1))) {
    writer.string(type)
    writer.varint(version)
  }
}

/** Reads a schema written by `writeSchema`. Throws {@link Malformed} if the bytes are invalid. */
export function readSchema(reader: ByteReader, countMax = SCHEMA_ACTOR_TYPES_MAX): Schema {
  const number = reader.varint()
  const count = reader.count()
  if (count > countMax) throw new Malformed(`the schema has more than ${countMax} classes`)
  const versions = new Map<string, number>()
  let last = ""
  for (let left = count; left > 0; left--) {
    const type = reader.string()
    if (type <= last) throw new Malformed("the schema's classes are not sorted by name")
    if (type.length > TYPE_LENGTH_MAX)
      throw new Malformed(`an actor class name in the schema is longer than ${TYPE_LENGTH_MAX} characters`)
    versions.set(type, reader.varint())
    last = type
  }
  return { number, versions }
}
