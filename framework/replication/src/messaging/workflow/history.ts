import type { RecordedStep, StepKind } from "@lockstep/actor"
import { ByteReader, digest } from "@lockstep/core"
import {
  bytes,
  type Codec,
  type CodecValue,
  encode,
  flag,
  optionalVarint,
  struct,
  text,
  varint,
  enumCodec,
} from "@lockstep/core/codec"

const CODECS = {
  /** The code has begun the next step. `digest` covers a call's arguments. */
  Begin: struct({
    kind: enumCodec<StepKind>(["call", "child", "sleep", "until", "effect"]),
    target: text,
    digest: text,
    isUndo: flag,
    dueMs: optionalVarint,
  }),
  /** The code no longer needs this step. */
  Abort: struct({ step: varint }),
  /** Input: a step has ended. */
  End: struct({ step: varint, atMs: varint, outcome: bytes }),
  /** Input: the run was cancelled. */
  Cancel: struct({ atMs: varint }),
}

type Tag = keyof typeof CODECS

/** One record of a run's history. `Begin` and `Abort` have the time of the input before them. */
export type HistoryEvent = { [Name in Tag]: { readonly _tag: Name } & CodecValue<(typeof CODECS)[Name]> }[Tag]
export type BeginEvent = HistoryEvent & { readonly _tag: "Begin" }

const tagCodec = enumCodec<Tag>(["Begin", "Abort", "End", "Cancel"])

const eventCodec: Codec<HistoryEvent> = {
  write(to, event) {
    tagCodec.write(to, event._tag)
    CODECS[event._tag].write(to, event as never) // the codec of its own tag
  },
  read(from) {
    const _tag = tagCodec.read(from)
    return { _tag, ...CODECS[_tag].read(from) } as HistoryEvent // the fields match this tag
  },
}

/** Returns an event as Latin-1 text. A history is such texts joined. */
export function encodeEvent(event: HistoryEvent): string {
  return encode(eventCodec, event).toString("latin1")
}

/** Copying a history up to this length is cheap, and saves the 50 bytes that `+` keeps for each part. */
const COPIED_LENGTH_MAX = 4096

export function appendEvents(history: string, events: ReadonlyArray<string>): string {
  return history.length <= COPIED_LENGTH_MAX ? [history, ...events].join("") : history + events.join("")
}

export function eventsOf(history: string): ReadonlyArray<HistoryEvent> {
  const reader = new ByteReader(Buffer.from(history, "latin1"))
  const events: Array<HistoryEvent> = []
  while (reader.remaining > 0) events.push(eventCodec.read(reader))
  return events
}

/** Returns the digest by which a replay compares a step's arguments. Durations and options may change. */
export function argumentsDigestOf({ spec }: RecordedStep): string {
  return "args" in spec ? digest(spec.args).slice(0, 12) : ""
}
