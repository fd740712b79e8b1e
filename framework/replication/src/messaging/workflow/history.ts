import {
  decodeSettled,
  encodeSettled,
  isFailedCall,
  type StepKind,
  type WorkflowRules,
  workflowRulesOf,
} from "@lockstep/actor"
import { ByteReader } from "@lockstep/core"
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

/**
 * Returns the steps whose failures a suspended run keeps. The code has not seen them, so new code may correct the
 * arguments of those that are calls.
 */
export function failedStepsIn(pending: string): ReadonlySet<number> {
  return new Set(
    eventsOf(pending).flatMap((event) =>
      event._tag === "End" && isFailedCall(event.outcome) ? event.step : [],
    ),
  )
}

/** Whether a run has received a cancellation, or keeps one for later. */
export function hasCancellation({
  history,
  pending,
}: Readonly<Record<"history" | "pending", string>>): boolean {
  return eventsOf(history + pending).some(({ _tag }) => _tag === "Cancel")
}

/** Returns a history in which some steps have other digests, given by their numbers. */
export function withDigests(history: string, digests: ReadonlyMap<number, string>): string {
  if (digests.size === 0) return history
  let step = 0
  return eventsOf(history)
    .map((event) =>
      encodeEvent(event._tag === "Begin" ? { ...event, digest: digests.get(++step) ?? event.digest } : event),
    )
    .join("")
}

/**
 * The end of step 0 records the version of the rules under which a run began. It follows the run's first decisions.
 * Earlier versions of Lockstep ignore it, and a history without it began under rules 3.
 */
export const START_STEP = 0

export function startEventsOf({ version }: WorkflowRules, atMs: number): ReadonlyArray<HistoryEvent> {
  return version <= 3
    ? []
    : [{ _tag: "End", step: START_STEP, atMs, outcome: encodeSettled({ value: version }) }]
}

export function rulesOfHistory(events: ReadonlyArray<HistoryEvent>): WorkflowRules {
  const first = events.find((event) => event._tag === "End")
  const start = first?.step === START_STEP ? decodeSettled(first.outcome) : undefined
  const version = start !== undefined && "value" in start ? start.value : undefined
  return workflowRulesOf(typeof version === "number" ? version : 3)
}

/** A fact about a run that its code never sees. It is stored as a further end of step 0, which earlier versions skip. */
export type HistoryNote =
  /** The workflow's `allow` list when the run began. */
  | { readonly _tag: "Allow"; readonly callers: ReadonlyArray<string> }
  /** The key of the run's random numbers. */
  | { readonly _tag: "Secret"; readonly secret: string }
  /** An attempt of a step has failed. */
  | { readonly _tag: "Failed"; readonly step: number; readonly code: string; readonly detail: string }
  /** A step has ended at this time, while the run was suspended. The code has received the result later. */
  | { readonly _tag: "Ended"; readonly step: number }
  /** Only among the inputs of a suspended run: its last step may be the cleanup for the exception. */
  | { readonly _tag: "CleanedUp" }
  /** The step that has just begun has this label. */
  | { readonly _tag: "Label"; readonly label: string }
  /** The run has ended as the child of another. */
  | { readonly _tag: "Child" }

export function noteEventOf(note: HistoryNote, atMs: number): HistoryEvent {
  return { _tag: "End", step: START_STEP, atMs, outcome: encodeSettled({ value: note }) }
}

export function noteOf(event: HistoryEvent): HistoryNote | undefined {
  const stored = event._tag === "End" && event.step === START_STEP ? decodeSettled(event.outcome) : undefined
  const isNote = stored !== undefined && "value" in stored && typeof stored.value === "object"
  return isNote ? (stored.value as HistoryNote) : undefined // only `noteEventOf` stores an object there
}

/** Returns the key of a run's random numbers. Its note directly follows the end of step 0, if it has one. */
export function secretOfHistory(events: ReadonlyArray<HistoryEvent>): string | undefined {
  const next = events[events.findIndex((event) => event._tag === "End") + 1]
  const note = next && noteOf(next)
  return note?._tag === "Secret" ? note.secret : undefined
}

/** The last event of a child's history. It has no time, so that a listing finds it without decoding the history. */
export const CHILD_NOTE = encodeEvent(noteEventOf({ _tag: "Child" }, 0))
