import { FifoMap, type ReplicaId, type VoteTraceSpanIds } from "@lockstep/core"
import type { Decision, LateVote } from "@lockstep/replication"
import { type Span, TraceFlags } from "@opentelemetry/api"
import { ATTRIBUTES } from "../../names.ts"
import type { RetroactiveTraceReply } from "./notice.ts"

/**
 * How long the span that covers the voting on a call is kept open to wait for the remaining replicas' votes.
 */
const WAIT_MS = 1000
/**
 * Maximum number of vote spans that are kept open to wait for late votes. A vote span covers the replicas'
 * voting on one call. If the limit is exceeded, the spans of the oldest batch are ended first.
 */
export const UNFINISHED_VOTING_SPANS_MAX = 4096

/**
 * How a replica's vote compares with the result that the quorum agreed on. `match`: the same result.
 * `dissent`: a different result. `late`: the same result, but received after the quorum was reached.
 */
export type VoteVerdict = "match" | "dissent" | "late"

/**
 * A span that covers the replicas' voting on one call, and is kept open although the call's result is already
 * decided. Keeping the span open allows adding links to the spans of replicas that vote late. The wait does
 * not lengthen the span, because its end timestamp is already fixed.
 */
export class UnfinishedVotingSpan {
  readonly seq: number
  readonly #index: number
  readonly #span: Span
  readonly #endTime: number
  readonly #awaitsNoticeReplies: boolean
  readonly #missing: Set<ReplicaId>
  /**
   * The votes that cannot be linked to a replica's span yet, because the replica has not reported its span
   * id. Maps each such replica to whether its vote matched the decided result.
   */
  readonly #verdicts = new Map<ReplicaId, VoteVerdict>()
  /**
   * The span ids that each replica reported before its vote arrived. The links to those spans are added when
   * the replica's vote arrives.
   */
  readonly #earlySpans = new Map<ReplicaId, VoteTraceSpanIds>()
  #dissents: number
  #isEnded = false

  /**
   * Wraps the already started span that covers the voting on one call. `index` is the call's index in its
   * batch. `endTime` is in Unix epoch milliseconds.
   *
   * Replicas normally include their span ids in their votes. Set `linksTo` if the call is traced only after
   * it has completed, because the replicas then send their span ids in separate replies.
   */
  constructor(of: {
    readonly span: Span
    readonly seq: number
    readonly index: number
    readonly decision: Decision
    readonly endTime: number
    readonly linksTo?: "notice replies"
  }) {
    const { match, dissent, missing, spans } = of.decision
    this.seq = of.seq
    this.#index = of.index
    this.#span = of.span
    this.#endTime = of.endTime
    this.#awaitsNoticeReplies = of.linksTo !== undefined
    this.#missing = new Set(missing)
    this.#dissents = dissent.length
    for (const replica of match) this.#linkVote(replica, "match", spans.get(replica))
    for (const replica of dissent) this.#linkVote(replica, "dissent", spans.get(replica))
  }

  /**
   * True once this span has nothing left to wait for. Every replica must have voted. If the call is traced
   * only after it has completed, every replica must also have reported its span id.
   */
  get isComplete(): boolean {
    return this.#missing.size === 0 && (!this.#awaitsNoticeReplies || this.#verdicts.size === 0)
  }

  late({ replica, isMatch, spans }: LateVote): void {
    if (!this.#missing.delete(replica)) return
    if (!isMatch) this.#span.setAttribute(ATTRIBUTES.votesDissent, ++this.#dissents)
    this.#linkVote(replica, isMatch ? "late" : "dissent", spans ?? this.#earlySpans.get(replica))
  }

  /**
   * Adds a link from this vote span to the span that `replica` created retroactively for the same call. If
   * that replica's vote has not arrived yet, the link is added when it does.
   */
  handleNoticeReply(replica: ReplicaId, spans: VoteTraceSpanIds): void {
    const verdict = this.#verdicts.get(replica)
    if (verdict !== undefined) this.#linkVote(replica, verdict, spans)
    else if (this.#missing.has(replica)) this.#earlySpans.set(replica, spans)
  }

  end(): void {
    if (!this.#isEnded) this.#span.end(this.#endTime)
    this.#isEnded = true
  }

  #linkVote(replica: ReplicaId, verdict: VoteVerdict, spans: VoteTraceSpanIds | undefined): void {
    const spanId = spans?.get(this.#index)
    if (spanId === undefined || !SPAN_ID.test(spanId)) return void this.#verdicts.set(replica, verdict)
    this.#verdicts.delete(replica)
    // The replica's span is a child of the send span, so it has the same trace id.
    const { traceId } = this.#span.spanContext()
    this.#span.addLink({
      context: { traceId, spanId, traceFlags: TraceFlags.SAMPLED, isRemote: true },
      attributes: { [ATTRIBUTES.replica]: replica, [ATTRIBUTES.vote]: verdict },
    })
  }
}

/**
 * Holds vote spans open until the remaining replicas have voted, subject to a time limit and a size limit.
 */
export class UnfinishedVotingSpanBuffer {
  /** Open spans by log position. Spans at one position belong to one batch and wait for the same replicas. */
  readonly #bySeq = new FifoMap<SpansAtPosition>()
  #size = 0
  #timer: NodeJS.Timeout | undefined
  #isClosed = false

  /**
   * Ends the given vote span now if all replicas have responded. Otherwise keeps the span open to wait for
   * the remaining replicas.
   */
  add(vote: UnfinishedVotingSpan): void {
    if (vote.isComplete || this.#isClosed) return vote.end()
    const waiting = this.#bySeq.get(vote.seq)
    if (waiting === undefined)
      this.#bySeq.set(vote.seq, { untilMs: performance.now() + WAIT_MS, votes: [vote] })
    else waiting.votes.push(vote)
    this.#size++
    if (this.#size > UNFINISHED_VOTING_SPANS_MAX) this.#endOldest()
    // The timer does not keep the process alive. Closing the client ends the remaining spans.
    this.#timer ??= setTimeout(() => this.#tick(), WAIT_MS).unref()
  }

  late(late: LateVote): void {
    this.#updateAt(late.seq, (vote) => vote.late(late))
  }

  handleNoticeReply(replica: ReplicaId, { seq, spans }: RetroactiveTraceReply): void {
    this.#updateAt(seq, (vote) => vote.handleNoticeReply(replica, spans))
  }

  /** Ends all open spans. Spans added afterwards end immediately. */
  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
    while (this.#size > 0) this.#endOldest()
  }

  #updateAt(seq: number, update: (vote: UnfinishedVotingSpan) => void): void {
    const waiting = this.#bySeq.get(seq)
    if (waiting === undefined) return
    for (const vote of waiting.votes) {
      update(vote)
      if (vote.isComplete) vote.end()
    }
    const before = waiting.votes.length
    waiting.votes = waiting.votes.filter((vote) => !vote.isComplete)
    this.#size += waiting.votes.length - before
    if (waiting.votes.length === 0) this.#bySeq.delete(seq)
  }

  #tick(): void {
    const nowMs = performance.now()
    for (const { untilMs } of this.#bySeq.values()) {
      if (untilMs > nowMs) break
      this.#endOldest()
    }
    this.#timer = this.#size === 0 ? undefined : setTimeout(() => this.#tick(), WAIT_MS).unref()
  }

  /** Ends the vote spans of the batch that has been waiting longest, even if some replicas have not voted. */
  #endOldest(): void {
    const votes = this.#bySeq.shift()?.votes ?? []
    for (const vote of votes) vote.end()
    this.#size -= votes.length
  }
}

interface SpansAtPosition {
  readonly untilMs: number
  votes: Array<UnfinishedVotingSpan>
}

/** A valid W3C Trace Context span id: 16 hex digits, not all zero. */
const SPAN_ID = /^(?!0{16})[0-9a-f]{16}$/
