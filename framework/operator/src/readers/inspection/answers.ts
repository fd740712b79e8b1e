import { decode, decodeKey, decodeOutcomes, encodeKey } from "@lockstep/core"
import { type ActorSnapshot, decodeField, type Evidence, type InspectionAnswers } from "@lockstep/runtime"
import * as z from "zod"

// A faulty replica can answer anything. An answer that passes these schemas can be decoded and shown.

const count = z.int().nonnegative()
const timeMs = count.max(8.64e15)
const bytes = z.custom<Uint8Array>((value) => value instanceof Uint8Array)
const encodedValue = bytes.refine(isReadableBy(decode))

const field = z.object({ name: z.string(), value: bytes, wholeDigest: z.string().optional() })

const table = z.object({
  size: count,
  entries: z
    .array(field.refine(isReadableBy(decodeField)).refine(({ name }) => encodeKey(decodeKey(name)) === name))
    .max(10_000),
  ranges: z.array(z.object({ low: z.string(), high: z.string() })).max(1000),
  failure: z.string().optional(),
})

const snapshot: z.ZodType<ActorSnapshot> = z.object({
  type: z.string(),
  key: z.string(),
  status: z.enum(["present", "absent", "frozen", "unavailable"]),
  detail: z.string().optional(),
  position: count.optional(),
  version: count.optional(),
  bytes: count,
  digest: z.string(),
  fields: z.array(field.extend({ table: table.optional() }).refine(isReadableBy(decodeField))),
  pages: z
    .array(z.object({ tree: count, page: count, digest: z.string() }))
    .max(64)
    .optional(),
  lacksFields: z.boolean().optional(),
  truncated: z.array(z.string()),
  timers: z.array(
    z.object({ name: z.string(), method: z.string(), args: encodedValue, dueMs: count, everyMs: count }),
  ),
  events: z.array(z.object({ number: count, timeMs, data: encodedValue })),
})

const summary = z.object({
  kind: z.enum(["answers", "checkpoint"]),
  seq: count,
  timeMs,
  digest: z.string(),
  call: z.object({ type: z.string(), key: z.string(), method: z.string() }).optional(),
})

const command = z.object({
  index: count,
  type: z.string(),
  key: z.string(),
  method: z.string(),
  client: z.string(),
  args: z.union([bytes, z.undefined()]),
  outcome: z.union([
    bytes.refine(isReadableBy((outcome: Uint8Array) => decodeOutcomes(outcome, 1))),
    z.undefined(),
  ]),
  outcomeDigest: z.string(),
})

const evidence: z.ZodType<Evidence> = summary.extend({
  commands: z.array(command).max(16),
  votes: z.map(z.string(), z.string()),
  samples: z.array(z.array(snapshot).max(16)).max(4),
  callees: z.array(z.array(snapshot).max(1000)).max(4).optional(),
  notes: z.array(z.string()).max(16),
})

export type OperatorQuestion = "Actor" | "Keys" | "Dissents" | "Evidence"

export const ANSWER_SCHEMAS: { readonly [Tag in OperatorQuestion]: z.ZodType<InspectionAnswers[Tag]> } = {
  Actor: z.object({ actor: snapshot, logMs: z.union([timeMs, z.undefined()]) }),
  Keys: z.object({ keys: z.array(z.string()), total: count, isPartial: z.boolean() }),
  Dissents: z.array(summary).max(64),
  Evidence: z.array(evidence).max(4),
}

function isReadableBy<Input>(read: (input: Input) => unknown): (input: Input) => boolean {
  return (input) => {
    try {
      read(input)
      return true
    } catch {
      return false
    }
  }
}
