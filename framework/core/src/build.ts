import { type ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import type { Digest } from "./ids.ts"
import { readDigest } from "./vote.ts"

/**
 * What a replica executes with: the code of the classes with all that it imports, the framework's own rules, and the engine. Two
 * builds may make different things of one entry, so replicas execute an entry with one of them only.
 */
export interface Build {
  /** Of everything that may decide what a command comes to. */
  readonly digest: Digest
  /** Of the same without the engine. */
  readonly code: Digest
  /** The classes, by type, in the order of their names. */
  readonly classes: ReadonlyMap<string, BuiltClass>
  /** What it is made of, in words: `Node` is `24.21.0`, `Account.deposit` some digest. They say in what two builds differ. */
  readonly parts: ReadonlyMap<string, string>
}

/** What a new actor of a class is. */
export interface BuiltClass {
  readonly version: number
  readonly fields: ReadonlyArray<string>
}

/** Classes and parts in a build, at most. */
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

/** Throws {@link Malformed}. */
export function readBuild(reader: ByteReader): Build {
  const digest = readDigest(reader)
  const code = readDigest(reader)
  const classes = new Map<string, BuiltClass>()
  for (let left = readCount(reader); left > 0; left--) {
    const type = readNew(reader, classes)
    const version = reader.varint()
    classes.set(type, {
      version,
      fields: Array.from({ length: readCount(reader) }, () => reader.string()),
    })
  }
  const parts = new Map<string, string>()
  for (let left = readCount(reader); left > 0; left--) parts.set(readNew(reader, parts), reader.string())
  return { digest, code, classes, parts }
}

/** A name that does not stand there yet: there is one way to write a build. */
function readNew(reader: ByteReader, known: ReadonlyMap<string, unknown>): string {
  const name = reader.string()
  if (known.has(name)) throw new Malformed(`a build names ${JSON.stringify(name.slice(0, 64))} twice`)
  return name
}

function readCount(reader: ByteReader): number {
  const count = reader.count()
  if (count > ITEMS_MAX) throw new Malformed(`a build has more than ${ITEMS_MAX} classes, fields or parts`)
  return count
}

/** In what two builds differ, in words: the engine first, because all else may follow from it. */
export function differences(from: Build, to: Build): ReadonlyArray<string> {
  const names = new Set([...from.parts.keys(), ...to.parts.keys()])
  return [...names].flatMap((name) => {
    const [before, after] = [from.parts.get(name), to.parts.get(name)]
    if (before === after) return []
    if (before === undefined) return `${name} is new`
    if (after === undefined) return `${name} is gone`
    // digests say nothing to people
    return /^[0-9a-f]{8,}$/.test(after) ? name : `${name} ${before} → ${after}`
  })
}

/**
 * The version of the rules by which a state machine turns log entries into outcomes and state. It is part of
 * every build. Since version 3, replicas validate arguments, queries create no actors, and an idempotency key
 * belongs to its caller and is remembered whenever changes stay.
 */
export const SEMANTICS = 3

/** The rules of logs that record no version. Version 1 differs only in calls that its clients cannot make. */
export const LEGACY_SEMANTICS = 2

/** The version of the rules that this build executes with. */
export function semanticsOf({ parts }: Build): number {
  return Number(parts.get("framework") ?? SEMANTICS)
}
