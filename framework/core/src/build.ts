import { type ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import type { Digest } from "./ids.ts"
import { readDigest } from "./vote.ts"

/**
 * Identifies the code that a replica executes: the actor classes and their imports, the framework's execution
 * rules, and the JavaScript engine. Two builds may produce different outcomes for the same entry, so each
 * entry is executed by one build only.
 */
export interface Build {
  /** A digest of everything that can affect a command's outcome. */
  readonly digest: Digest
  /**
   * A digest of the actor code and the execution rules. Unlike `digest`, it does not cover the JavaScript
   * engine's version.
   */
  readonly code: Digest
  /** The actor classes, keyed and sorted by actor type. */
  readonly classes: ReadonlyMap<string, ClassSummary>
  /**
   * Named components, used to explain how two builds differ. For example, `Node` maps to `24.21.0` and
   * `Account.deposit` to a digest.
   */
  readonly parts: ReadonlyMap<string, string>
}

/** The version of an actor class and the field names of a new instance. */
export interface ClassSummary {
  readonly version: number
  readonly fields: ReadonlyArray<string>
}

const identities = new WeakMap<Build, string>()

/**
 * Returns all that replicas act on in a build. The digest alone is not enough, because a faulty replica may announce
 * it together with other classes or execution rules.
 */
export function buildIdentityOf(build: Build): string {
  const { digest, code, classes, parts } = build
  const identity =
    identities.get(build) ??
    JSON.stringify([digest, code, semanticsVersionOf(build), parts.get(EARLIER_CODE_PART), ...classes])
  identities.set(build, identity)
  return identity
}

export function isSameBuild(a: Build | undefined, b: Build | undefined): boolean {
  return a !== undefined && b !== undefined && buildIdentityOf(a) === buildIdentityOf(b)
}

/** The part of a build that lists, separated by spaces, the `code` that its classes had in earlier versions of Lockstep. */
export const EARLIER_CODE_PART = "earlier code"

/**
 * Whether `next` has the same classes as `before`, and a later version of Lockstep. Its replicas then repeat the
 * results of `before`, because they execute each entry under the rules that the log names.
 */
export function repeatsBuild(next: Build, before: Pick<Build, "code">): boolean {
  return next.parts.get(EARLIER_CODE_PART)?.split(" ").includes(before.code) === true
}

/** Maximum number of classes, fields or parts in a build. */
const ITEMS_MAX = 16_384

export function writeBuild(writer: ByteWriter, { digest, code, classes, parts }: Build): void {
  writer.ascii(digest)
  writer.ascii(code)
  writer.varint(classes.size)
  for (const [type, { version, fields }] of classes) {
    writer.string(type)
    writer.varint(version)
    writer.varint(fields.length)
    for (const field of fields) writer.string(field)
  }
  writer.varint(parts.size)
  for (const [name, value] of parts) {
    writer.string(name)
    writer.string(value)
  }
}

/** Reads a build description written by `writeBuild`. Throws {@link Malformed} if the bytes are invalid. */
export function readBuild(reader: ByteReader): Build {
  const digest = readDigest(reader)
  const code = readDigest(reader)
  const classes = new Map<string, ClassSummary>()
  for (let left = readCount(reader); left > 0; left--) {
    const type = readUniqueName(reader, classes)
    const version = reader.varint()
    classes.set(type, {
      version,
      fields: Array.from({ length: readCount(reader) }, () => reader.string()),
    })
  }
  const parts = new Map<string, string>()
  for (let left = readCount(reader); left > 0; left--)
    parts.set(readUniqueName(reader, parts), reader.string())
  return { digest, code, classes, parts }
}

/** Reads a name and rejects duplicates, so that a build has only one encoding. */
function readUniqueName(reader: ByteReader, known: ReadonlyMap<string, unknown>): string {
  const name = reader.string()
  if (known.has(name)) throw new Malformed(`the build lists ${JSON.stringify(name.slice(0, 64))} twice`)
  return name
}

function readCount(reader: ByteReader): number {
  const count = reader.count()
  if (count > ITEMS_MAX)
    throw new Malformed(
      `a list in the encoded build description (actor classes, fields or code components) has ${count} items, more than the limit of ${ITEMS_MAX}`,
    )
  return count
}

/**
 * Returns one message for each component, such as the Node version or a method, that differs between two
 * builds. A difference in the JavaScript engine is listed first, since it may explain all the others.
 */
export function describeBuildDifferences(from: Build, to: Build): ReadonlyArray<string> {
  const names = new Set([...from.parts.keys(), ...to.parts.keys()])
  return [...names].flatMap((name) => {
    const [before, after] = [from.parts.get(name), to.parts.get(name)]
    if (before === after || name === EARLIER_CODE_PART) return []
    if (before === undefined) return `${name} was added`
    if (after === undefined) return `${name} was removed`
    // Digests mean nothing to a reader, so show only the name.
    return /^[0-9a-f]{8,}$/.test(after) ? name : `${name} ${before} → ${after}`
  })
}

/**
 * The current version of the rules by which a state machine replica turns log entries into outcomes and
 * state. The version is part of every build's identity. Only the folders named `earlier/` know how the
 * versions differ.
 */
export const SEMANTICS_VERSION = 6

/**
 * The version of the execution rules that replicas use for a log that does not record a version. Logs written
 * under version 1 are also executed with the version 2 rules. This is safe because the two versions differ
 * only for calls that version 1 clients could not make.
 */
export const LEGACY_SEMANTICS_VERSION = 2

/** Returns the version of the execution rules that the build uses. */
export function semanticsVersionOf({ parts }: Build): number {
  return Number(parts.get("framework") ?? SEMANTICS_VERSION)
}
