import { decode, encodeKey, type TableKey, unlessMalformed } from "@lockstep/core"
import type { ActorMessaging } from "@lockstep/replication"

// The messages and stored evidence of inspection. All are in canonical encoding, and readers ignore unknown fields.

/** @internal */
export interface ActorName {
  readonly type: string
  readonly key: string
}

/** @internal One of an actor's pages. */
export interface PageName {
  readonly tree: number
  readonly page: number
}

/** @internal An actor that differs in a checkpoint, with some of its pages that differ. */
export interface DisputedActor extends ActorName {
  readonly pages?: ReadonlyArray<PageName> | undefined
}

/** @internal Selects the entries after a key, in one of an actor's tables. */
export interface TableCursor {
  readonly name: string
  readonly after?: TableKey | undefined
}

/** @internal A question to one partition of a replica. */
export type InspectionQuestion =
  /** With `atLogMs`, a state machine answers with its state after the last entry up to that log time. */
  | ({
      readonly _tag: "Actor"
      readonly atLogMs?: number
      readonly table?: TableCursor | undefined
    } & ActorName)
  | ({ readonly _tag: "Keys" } & KeyRange)
  | { readonly _tag: "Dissents" }
  | { readonly _tag: "Evidence"; readonly seq: number }
  /** From a peer: the row digests of the checkpoint's buckets whose digests differ from `buckets`. */
  | { readonly _tag: "Compare"; readonly seq: number; readonly buckets: string }
  /** From a peer: keep these actors of the checkpoint as evidence. */
  | { readonly _tag: "Keep"; readonly seq: number; readonly actors: ReadonlyArray<DisputedActor> }

/** @internal The first `limit` keys of a class that start with `prefix` and sort after `after`. */
export interface KeyRange {
  readonly type: string
  readonly prefix: string
  readonly after: string
  readonly limit: number
}

/** @internal The answer to each question. */
export interface InspectionAnswers {
  /** `logMs` is the time of a state machine's last entry. */
  readonly Actor: { readonly actor: ActorSnapshot; readonly logMs: number | undefined }
  /** `total` counts all keys with the prefix. A replica is partial if it may lack some actors. */
  readonly Keys: { readonly keys: ReadonlyArray<string>; readonly total: number; readonly isPartial: boolean }
  readonly Dissents: ReadonlyArray<EvidenceSummary>
  readonly Evidence: ReadonlyArray<Evidence>
  readonly Compare: {
    readonly differing: number
    readonly buckets: ReadonlyMap<number, ReadonlyMap<string, string>>
  }
  readonly Keep: true
}

/** @internal One replica's copy of an actor, cut to a size limit. */
export interface ActorSnapshot extends ActorName, Pick<ActorMessaging, "timers" | "events"> {
  readonly status: "present" | "absent" | "frozen" | "unavailable"
  /** The predicate of a sentence about the replica. */
  readonly detail?: string | undefined
  /** Undefined unless correct replicas have equal copies at equal positions. */
  readonly position?: number | undefined
  readonly version?: number | undefined
  readonly bytes: number
  /** Covers the whole row or document, including the parts that were cut. It does not cover the actor's pages. */
  readonly digest: string
  readonly fields: ReadonlyArray<FieldSnapshot>
  readonly lacksFields?: boolean | undefined
  readonly truncated: ReadonlyArray<string>
  /** The pages that differ in a checkpoint. The digest of a missing page is empty. */
  readonly pages?: ReadonlyArray<PageName & { readonly digest: string }> | undefined
}

/** @internal */
export interface FieldSnapshot {
  readonly name: string
  /** See `decodeField`. */
  readonly value: Uint8Array
  /** Set if `value` is only the beginning of the field: the digest of the whole field. */
  readonly wholeDigest?: string | undefined
  /** Set if the field is a table. `value` is then a text for the readers that know no tables. */
  readonly table?: TableSnapshot | undefined
}

/** @internal Some entries of a table. */
export interface TableSnapshot {
  readonly size: number
  /** Sorted. The name of an entry is its encoded key. */
  readonly entries: ReadonlyArray<FieldSnapshot>
  /** The half-open ranges of encoded keys in which the table has no other entries. */
  readonly ranges: ReadonlyArray<{ readonly low: string; readonly high: string }>
  /** The reason why further entries cannot be read. */
  readonly failure?: string | undefined
}

/** @internal */
export interface EvidenceSummary {
  readonly kind: "answers" | "checkpoint"
  readonly seq: number
  /** The log time of the entry at `seq`. */
  readonly timeMs: number
  /** The digest of this replica's results for the batch, or of its checkpoint. */
  readonly digest: string
  /** The first of the disputed calls. */
  readonly call?: (ActorName & { readonly method: string }) | undefined
}

/** @internal One replica's record of a disagreement. */
export interface Evidence extends EvidenceSummary {
  readonly commands: ReadonlyArray<RecordedCommand>
  /** The digests of the results that the caller says it has received, by replica. */
  readonly votes: ReadonlyMap<string, string>
  /** The actors concerned, at up to two positions, earliest first. */
  readonly samples: ReadonlyArray<ReadonlyArray<ActorSnapshot>>
  /** Likewise, the other actors that transactions among the commands have called. */
  readonly callees?: ReadonlyArray<ReadonlyArray<ActorSnapshot>> | undefined
  readonly notes: ReadonlyArray<string>
}

/** @internal A call and this replica's outcome. Arguments and outcomes above a size limit are left out. */
export interface RecordedCommand extends ActorName {
  readonly index: number
  readonly method: string
  readonly client: string
  readonly args: Uint8Array | undefined
  readonly outcome: Uint8Array | undefined
  readonly outcomeDigest: string
}

/** The number of calls, or of actors, in the evidence of one disagreement. */
export const DISPUTED_MAX = 4
/** The number of callees in the evidence of one disagreement. */
export const CALLEES_MAX = 1000
/** The number of differing pages in the evidence of one actor. */
export const DISPUTED_PAGES_MAX = 8
/** The size of the states that one sample of the evidence holds. */
export const SAMPLE_BYTES_MAX = 128 * 1024
export const KEYS_PER_PAGE_MAX = 1000

/** Returns the properties of a decoded value, or none if it is not an object. */
function propertiesOf(value: unknown): Readonly<Record<string, unknown>> {
  const isPlain = typeof value === "object" && !Array.isArray(value) && !(value instanceof Uint8Array)
  return isPlain ? { ...value } : {}
}

/** Returns the properties of an object in canonical encoding, or none for any other bytes. */
export function decodeObject(bytes: Uint8Array | undefined): Readonly<Record<string, unknown>> {
  return (bytes && unlessMalformed(() => propertiesOf(decode(bytes)))) ?? {}
}

export function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0
}

export function isQuestion(value: unknown): value is InspectionQuestion {
  const { _tag, type, prefix, after, limit, seq, buckets, actors, table, atLogMs = 0 } = propertiesOf(value)
  switch (_tag) {
    case "Actor":
      return isActorName(value) && isCount(atLogMs) && (table === undefined || isTableCursor(table))
    case "Keys":
      return [type, prefix, after].every(isName) && isCount(limit) && limit <= KEYS_PER_PAGE_MAX
    case "Dissents":
      return true
    case "Evidence":
      return isCount(seq)
    case "Compare":
      return isCount(seq) && typeof buckets === "string"
    case "Keep":
      return (
        isCount(seq) &&
        Array.isArray(actors) &&
        actors.length <= DISPUTED_MAX &&
        actors.every(isDisputedActor)
      )
    default:
      return false
  }
}

function isActorName(value: unknown): boolean {
  const { type, key } = propertiesOf(value)
  return isName(type) && isName(key)
}

function isTableCursor(value: unknown): boolean {
  const { name, after = "" } = propertiesOf(value)
  return isName(name) && encodeKey(after) !== undefined
}

function isDisputedActor(value: unknown): boolean {
  const { pages = [] } = propertiesOf(value)
  if (!isActorName(value) || !Array.isArray(pages) || pages.length > DISPUTED_PAGES_MAX) return false
  return pages.map(propertiesOf).every(({ tree, page }) => isCount(tree) && isCount(page))
}

export function isName(value: unknown): boolean {
  return typeof value === "string" && value.length <= 4096
}
