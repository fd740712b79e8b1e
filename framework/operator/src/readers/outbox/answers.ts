import { RUN_STATES } from "@lockstep/actor"
import { RESTART_OBSTACLES } from "@lockstep/replication"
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
    leases: z.array(z.object({ owner: z.string(), untilMs: count.max(8.64e15) })).optional(),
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
  acceptsWorkflows: z.boolean(),
  openRuns: count,
  suspendedRuns: count,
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
  others: count.optional(),
})

const time = count.max(8.64e15)

const runId = z.string().regex(/^[\w-]+$/)
const value = z.union([z.string(), count])

const run = z.object({
  id: runId,
  token: z.string().regex(/^[\da-f]{20}$/),
  type: z.string(),
  key: z.string(),
  workflow: z.string(),
  version: count,
  state: z.enum(RUN_STATES),
  startedMs: time,
  endedMs: time.optional(),
  mismatch: z.string().optional(),
  restartedAs: runId.optional(),
  restartObstacle: z.enum(RESTART_OBSTACLES).optional(),
  callerName: z.string().optional(),
  args: z.string().optional(),
  history: z.string().optional(),
  pending: z.string().optional(),
})

const step = z.object({
  number: count,
  kind: z.enum(["call", "child", "sleep", "until", "effect"]),
  target: z.string(),
  isUndo: z.boolean(),
  startedMs: time,
  endedMs: time.optional(),
  dueMs: z.number().optional(),
  error: z.string().optional(),
  attempt: count.optional(),
  args: value.optional(),
  mismatchedArgs: value.optional(),
  outcome: value.optional(),
  condition: z.string().optional(),
  failures: z.array(z.object({ atMs: time, code: z.string(), detail: z.string() })).optional(),
})

/** The schema of the answer to each question about an outbox. */
export const ANSWER_SCHEMAS: Readonly<Record<keyof OutboxAnswers, z.ZodType>> = {
  Channels: MessagingReportSchema,
  DeadLetters: z.object({ letters: z.array(letter), isLast: z.boolean() }),
  Runs: z.object({ runs: z.array(run), isLast: z.boolean() }),
  Run: run
    .extend({
      trace: z.string(),
      outcome: z.string().optional(),
      input: value.optional(),
      isCancelRequested: z.boolean().optional(),
      stack: z.string().optional(),
      stepCount: count,
      steps: z.array(step),
    })
    .nullable(),
  Resumption: z.object({
    position,
    trimmed: count,
    skipped: z.array(z.tuple([z.string(), count])),
    countedUpTo: count,
  }),
}
