import { ByteReader, ByteWriter, Malformed, unlessMalformed } from "./bytes.ts"
import type { Entry } from "./entry.ts"
import { invariant } from "./invariant.ts"
import { OPERATOR_SOURCE } from "./roster.ts"

/** One kind of log entry: a row of an entry table. */
export interface EntryKind<Body, Written = Body> {
  /** The second byte of the payload. It must be unique across all modes, and a released number never changes. */
  readonly kind: number
  /** The rest of the payload. Without `write`, the kind has an encoder of its own. */
  readonly body: {
    read(reader: ByteReader): Body
    write?(writer: ByteWriter, body: Written): void
  }
  /**
   * Returns the only source whose entry counts. Undefined if the code that applies the entry decides, because the
   * answer depends on replicated state or is given as a reason.
   */
  readonly writer: ((body: NoInfer<Body>) => string) | undefined
}

/** An entry whose kind is not in the table. It belongs to another mode, or to a later version of Lockstep. */
export interface UnknownEntry {
  readonly _tag: "Unknown"
  readonly kind: number
}

/** The encoder and the decoders of the entries that one reader of the log knows. */
export interface EntryTable<Kinds extends EntryKinds> {
  readonly kinds: Kinds
  encode<Tag extends keyof Kinds>(tag: Tag, body: WrittenOf<Kinds[Tag]>): Buffer
  /** Decodes a payload, whoever has written it. Throws {@link Malformed}. */
  decode(payload: Uint8Array): EnvelopeOf<Kinds>
  /** Decodes an entry. Returns undefined if it is malformed, or if the log has recorded the wrong writer. */
  read(entry: Pick<Entry, "source" | "payload">): EnvelopeOf<Kinds> | undefined
}

/** A decoded payload. Its tag is the name of its row, unless the body has a tag of its own. Tags are not stored. */
export type EnvelopeOf<Kinds extends EntryKinds> =
  | { [Tag in keyof Kinds]: Tagged<Tag, ReturnType<Kinds[Tag]["body"]["read"]>> }[keyof Kinds]
  | UnknownEntry

type Tagged<Tag, Body> = Body extends { readonly _tag: string } ? Body : { readonly _tag: Tag } & Body
type WrittenOf<Kind> = Kind extends EntryKind<infer _, infer Written> ? Written : never
type EntryKinds = Readonly<
  Record<string, Omit<EntryKind<object, never>, "writer"> & { readonly writer: unknown }>
>

export function defineEntries<Kinds extends EntryKinds>(kinds: Kinds): EntryTable<Kinds> {
  const rows: Array<(EntryKind<object, unknown> & { readonly tag: string }) | undefined> = []
  for (const [tag, row] of Object.entries(kinds)) {
    invariant(rows[row.kind] === undefined, "two kinds of entries have different numbers")
    rows[row.kind] = { ...(row as EntryKind<object, unknown>), tag } // a row only ever receives its own bodies
  }
  const decode = (payload: Uint8Array): EnvelopeOf<Kinds> => {
    const reader = new ByteReader(payload)
    const version = reader.byte()
    if (version !== VERSION)
      throw new Malformed(`unsupported envelope version ${version}, expected ${VERSION}`)
    const kind = reader.byte()
    const row = rows[kind]
    if (row === undefined) return { _tag: "Unknown", kind }
    const body: { _tag?: string } = row.body.read(reader)
    reader.end()
    body._tag ??= row.tag
    return body as EnvelopeOf<Kinds> // the body of the row that the tag names
  }
  return {
    kinds,
    decode,
    encode(tag, body) {
      const row = kinds[tag] as EntryKind<object, unknown> // the tag is a key of the table
      invariant(row.body.write !== undefined, "the kind of entry has a codec")
      const payload = beginEntry(row.kind)
      row.body.write(payload, body)
      return payload.take()
    },
    read({ source, payload }) {
      const envelope = unlessMalformed(() => decode(payload))
      const writer = envelope && rows[payload[1] ?? 0]?.writer
      return writer === undefined || writer(envelope as object) === source ? envelope : undefined // a writer implies an envelope
    },
  }
}

/** Declares a row. It only lets the compiler infer the type of `writer` from that of `body`. */
export function entryKind<Body extends object, Written = never>(
  row: EntryKind<Body, Written>,
): EntryKind<Body, Written> {
  return row
}

export function clientSource({ client }: { readonly client: string }): string {
  return `client.${client}`
}

export function replicaSource({ replica }: { readonly replica: string }): string {
  return `replica.${replica}`
}

export function operatorSource(): string {
  return OPERATOR_SOURCE
}

/** Starts a payload. All payloads share the returned writer, so take its bytes before starting another. */
export function beginEntry(kind: number): ByteWriter {
  scratch.reset()
  scratch.byte(VERSION)
  scratch.byte(kind)
  return scratch
}

/** The first byte of every payload (ASCII "L"). */
const VERSION = 0x4c
const scratch = new ByteWriter(64 * 1024)
