import type { OutboxAnswers } from "@lockstep/runtime"
import * as z from "zod"

// A faulty replica can send anything, so the CLI validates each field that it uses.

const count = z.int().nonnegative()
const name = z.string().regex(/^[\w-]{1,64}$/)
const address = z.object({ group: name, partition: count })
const position = z.object({ number: count, hash: z.string().regex(/^[\da-f]{64}$/), timeUs: count })

export const MessagingReportSchema = z.looseObject({
  settings: z.looseObject({
    revision: count,
    isPaused: z.boolean(),
    links: z.array(
      z.looseObject({ group: name, partitions: count, quorum: count, classes: z.array(z.string()) }),
    ),
    limits: z.object({ classBacklogBytes: count, partitionBacklogBytes: count }).catchall(count),
  }),
  backlogBytes: count,
  classBacklogBytes: z.record(z.string(), count),
  inbox: count,
  timers: count,
  deadLetters: count,
  stalledChannels: count,
  outbound: z.array(z.object({ to: address, trimmed: position, last: position, isStalled: z.boolean() })),
  inbound: z.array(z.object({ from: address, cursor: position })),
})

const letter = z.object({
  number: count,
  messageId: z.string(),
  kind: z.string(),
  sender: z.object({ group: z.string(), type: z.string(), key: z.string() }),
  target: z.object({ type: z.string(), key: z.string(), method: z.string() }),
  args: z.string(),
  failedAtMs: count.max(8.64e15),
  code: z.string(),
  detail: z.string(),
})

/** The schema of the answer to each question about an outbox. */
export const ANSWER_SCHEMAS: Readonly<Record<keyof OutboxAnswers, z.ZodType>> = {
  Channels: MessagingReportSchema,
  DeadLetters: z.object({ letters: z.array(letter), isLast: z.boolean() }),
  Resumption: z.object({
    position,
    trimmed: count,
    skipped: z.array(z.tuple([z.string(), count])),
    countedUpTo: count,
  }),
}
