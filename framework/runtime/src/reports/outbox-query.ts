import {
  CHANNEL_START,
  type ChannelPosition,
  type MessagingView,
  messagesOf,
  type PartitionAddress,
  receivedMessageOf,
  type ReplicaStatus,
} from "@lockstep/replication"
import { type MessagingReport, messagingReportOf } from "./messaging-report.ts"
import {
  type RunCursor,
  type RunFilter,
  type RunPage,
  runPageOf,
  type RunQuestion,
  type RunReport,
  runReportOf,
} from "./outbox-query-runs.ts"

/** @internal An operator's request for details of one partition's outbox. */
export interface OutboxQuery {
  readonly partition: number
  /** A replica answers only if it has applied the log up to this position. */
  readonly appliedMin: number
  readonly question: OutboxQuestion
}

type OutboxQuestion =
  /** Asks for the messaging report, with all channels. */
  | { readonly _tag: "Channels" }
  /** Asks for the dead letters with higher numbers than `after`. */
  | { readonly _tag: "DeadLetters"; readonly after: number }
  /** Asks for the newest runs that pass the filter, or for those that follow `after`. */
  | { readonly _tag: "Runs"; readonly filter: RunFilter; readonly after?: RunCursor | undefined }
  /** Asks for one run, with the steps that have higher numbers than `afterStep`. */
  | ({ readonly _tag: "Run" } & RunQuestion)
  /** Asks where a channel can go on, if the timestamp of its receiver's cursor is `timeUs`. */
  | { readonly _tag: "Resumption"; readonly to: PartitionAddress; readonly timeUs: number }

/** @internal The answer to each question. */
export interface OutboxAnswers {
  readonly Channels: MessagingReport
  readonly DeadLetters: DeadLetterPage
  readonly Runs: RunPage
  readonly Run: RunReport | null
  readonly Resumption: ChannelResumption
}

/** @internal Consecutive dead letters. Replicas with equal outboxes give equal pages. */
export interface DeadLetterPage {
  readonly letters: ReadonlyArray<DeadLetterReport>
  readonly isLast: boolean
}

/** @internal A message that its receiver has refused, or whose handler has thrown. */
export interface DeadLetterReport {
  readonly number: number
  /** The handler's `context.id`. */
  readonly messageId: string
  readonly kind: string
  readonly sender: { readonly group: string; readonly type: string; readonly key: string }
  readonly target: { readonly type: string; readonly key: string; readonly method: string }
  /** The argument array in canonical encoding, as Base64. */
  readonly args: string
  readonly failedAtMs: number
  readonly code: string
  readonly detail: string
  /**
   * The number of other messages that the letter stands for: the earlier periods of a recurring timer, or discarded
   * messages. Absent if there are none.
   */
  readonly others?: number | undefined
}

/** @internal The place at which a sender's history can continue a receiver's cursor. */
export interface ChannelResumption {
  /** The position just before the first kept batch that is newer than the cursor. */
  readonly position: ChannelPosition
  /** The number of the last batch that the sender no longer keeps. */
  readonly trimmed: number
  /** The number of messages for each method, in the kept batches up to `position`. */
  readonly skipped: ReadonlyArray<readonly [method: string, count: number]>
  /** The number of the last batch that `skipped` covers. */
  readonly countedUpTo: number
}

const PAGE_LETTERS_MAX = 500
const PAGE_BYTES_MAX = 256 * 1024
/** Limits the time for which a query keeps the replica from its log. */
const DECODED_BYTES_MAX = 1024 * 1024

/** Returns undefined if this replica's outbox may be stale or wrong. */
export function answerOutboxQuery(
  { appliedMin, question }: OutboxQuery,
  status: ReplicaStatus | undefined,
): OutboxAnswers[keyof OutboxAnswers] | undefined {
  if (status?.messaging === undefined || status.applied < appliedMin) return undefined
  if (status.halted !== undefined || !(status.term?.isPrimary ?? !status.onProbation)) return undefined
  if (status.build?.executes === false) return undefined
  return answerTo(question, status.messaging())
}

/** Checks a parsed query. May also throw if it is malformed. */
export function isOutboxQuery({ partition, appliedMin, question }: OutboxQuery): boolean {
  return [partition, appliedMin, ...numbersOf(question)].every((number) => Number.isSafeInteger(number))
}

/** Returns the fields that must be integers. An unknown or malformed question has one that is not. */
function numbersOf(question: OutboxQuestion): ReadonlyArray<number> {
  if (question._tag === "Channels") return []
  if (question._tag === "DeadLetters") return [question.after]
  if (question._tag === "Run" && typeof question.token === "string")
    return [question.afterStep, question.details?.count ?? 0, question.details?.until ?? 0]
  if (question._tag === "Runs" && isRunsQuestion(question)) return [question.after?.startedMs ?? 0]
  const isResumption = question._tag === "Resumption" && typeof question.to.group === "string"
  return isResumption ? [question.to.partition, question.timeUs] : [Number.NaN]
}

function isRunsQuestion({ filter, after }: OutboxQuestion & { readonly _tag: "Runs" }): boolean {
  return (
    [filter.states ?? [], filter.tokens ?? []].every(Array.isArray) &&
    (after === undefined || typeof after.token === "string")
  )
}

function answerTo(question: OutboxQuestion, view: MessagingView): OutboxAnswers[keyof OutboxAnswers] {
  switch (question._tag) {
    case "Channels":
      return messagingReportOf(view, Number.POSITIVE_INFINITY)
    case "DeadLetters":
      return deadLetterPageOf(view, question.after)
    case "Runs":
      return runPageOf(view, question)
    case "Run":
      return runReportOf(view, question)
    case "Resumption":
      return resumptionOf(view, question.to, question.timeUs)
  }
}

function deadLetterPageOf({ outbox }: MessagingView, after: number): DeadLetterPage {
  const letters: Array<DeadLetterReport> = []
  let bytes = 0
  for (const { delivery, failedAtMs, code, detail } of outbox.deadLetters()) {
    if (delivery.number <= after) continue
    if (letters.length >= PAGE_LETTERS_MAX || bytes >= PAGE_BYTES_MAX) return { letters, isLast: false }
    const { kind, senderType, senderKey, type, key, member, args, missed } = delivery.message
    letters.push({
      number: delivery.number,
      messageId: receivedMessageOf(delivery).id,
      kind,
      sender: { group: delivery.senderGroup, type: senderType, key: senderKey },
      target: { type, key, method: member },
      args: Buffer.from(args).toString("base64"),
      failedAtMs,
      code,
      detail,
      ...(missed > 0 && { others: missed }),
    })
    bytes += args.length + senderKey.length + key.length + code.length + detail.length
  }
  return { letters, isLast: true }
}

function resumptionOf({ outbox }: MessagingView, to: PartitionAddress, timeUs: number): ChannelResumption {
  const trimmed = outbox.outbound.get(to)?.trimmed ?? CHANNEL_START
  const skipped = new Map<string, number>()
  let [last, countedUpTo, decodedBytes] = [trimmed, trimmed.number, 0]
  for (;;) {
    const batch = outbox.outbound.batch(to, last.number + 1)
    if (batch === undefined || batch.timeUs > timeUs) break
    last = batch
    if (decodedBytes >= DECODED_BYTES_MAX) continue
    decodedBytes += batch.bytes.length
    countedUpTo = batch.number
    for (const { type, member } of messagesOf(batch))
      skipped.set(`${type}.${member}`, (skipped.get(`${type}.${member}`) ?? 0) + 1)
  }
  const position = { number: last.number, hash: last.hash, timeUs: last.timeUs }
  return { position, trimmed: trimmed.number, skipped: [...skipped], countedUpTo }
}
