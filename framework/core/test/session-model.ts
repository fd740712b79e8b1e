import type {
  BatchDeduplicationResult,
  StoredBatchResult,
  ClientId,
  SessionId,
  SessionLimits,
} from "@lockstep/core"
import { expect } from "vitest"

interface ModelSession {
  readonly id: SessionId
  readonly client: ClientId
  /** Every executed batch, in order. */
  readonly executed: Array<StoredBatchResult>
  floor: number
}

interface Range {
  readonly number: number
  readonly count: number
}

/**
 * Reference model for the session table. It keeps the full history, which the table must trim, and checks the
 * table against its documented behaviour only.
 */
export class SessionModel {
  readonly #limits: SessionLimits
  readonly opened: Array<ModelSession> = []
  /** Sessions that the table must still hold, least recently used first. */
  kept: Array<ModelSession> = []

  constructor(limits: SessionLimits) {
    this.#limits = limits
  }

  open(id: SessionId, client: ClientId): void {
    const past: ModelSession = { id, client, executed: [], floor: 0 }
    this.opened.push(past)
    this.kept = [...this.kept, past].slice(-this.#limits.sessionsMax)
  }

  record(answer: StoredBatchResult): void {
    this.#find(answer.session)?.executed.push(answer)
  }

  settle(batch: {
    readonly client: ClientId
    readonly session: SessionId
    readonly settledBelow: number
  }): void {
    const past = this.#find(batch.session)
    if (past?.client === batch.client) past.floor = Math.max(past.floor, batch.settledBelow)
  }

  /** Asserts that `admission` is a valid decision for the batch. */
  check(
    batch: {
      readonly client: ClientId
      readonly session: SessionId
      readonly number: number
      readonly commands: { readonly length: number }
    },
    admission: BatchDeduplicationResult,
  ): void {
    const past = this.#find(batch.session)
    if (past === undefined || past.client !== batch.client) return expect(admission._tag).toBe("Expired")
    this.kept = [...this.kept.filter((other) => other !== past), past]
    const range = { number: batch.number, count: batch.commands.length }
    if (range.number < past.floor) return expect(admission._tag).toBe("Settled")
    const repeated = past.executed.find(
      ({ number, count }) => number === range.number && count === range.count,
    )
    if (repeated !== undefined) return this.#checkRepeated(past, repeated, admission)
    const overlapping = past.executed.some((other) => overlap(other, range))
    const allowed = [overlapping ? "Overlapping" : "Fresh"]
    if (this.#hasForgotten(past, range)) allowed.push("Expired")
    expect(allowed).toContain(admission._tag)
  }

  /**
   * Returns the remaining capacity for outcomes, in bytes, given the stored results that the client has not
   * settled.
   */
  capacityBytesFor(
    { session, settledBelow }: { readonly session: SessionId; readonly settledBelow: number },
    find: (number: number) => StoredBatchResult | undefined,
  ): number {
    const found = (this.#find(session)?.executed ?? []).flatMap(({ number }) => find(number) ?? [])
    const unsettled = found.filter(({ number, count }) => number + count > settledBelow)
    return Math.max(0, this.#limits.answerBytesMax - bytesOf(unsettled))
  }

  /** Describes a stored result that exceeds the limits or was never recorded. Undefined if there is none. */
  violation(find: (of: ModelSession, number: number) => StoredBatchResult | undefined): string | undefined {
    const { answersMax } = this.#limits
    for (const past of this.opened) {
      const found: Array<StoredBatchResult> = []
      for (const answer of past.executed) {
        const kept = find(past, answer.number)
        if (kept === answer) found.push(answer)
        else if (kept !== undefined) return `${answer.number} of session ${past.id} has another answer`
      }
      if (found.length > 0 && !this.kept.includes(past)) return `session ${past.id} should be gone`
      if (found.length > answersMax) return `session ${past.id} keeps ${found.length} answers`
    }
    return undefined
  }

  #checkRepeated(past: ModelSession, first: StoredBatchResult, admission: BatchDeduplicationResult): void {
    if (admission._tag === "Answered") return expect(admission.answer).toBe(first)
    expect(admission._tag).toBe("Expired")
    // The newest results always fit, so only an older one may have been dropped.
    const since = past.executed.slice(past.executed.indexOf(first))
    expect(since.length).toBeGreaterThan(this.#limits.answersMax)
  }

  /**
   * The table may forget a range only after more than `answersMax` batches, and only below an executed one.
   */
  #hasForgotten(past: ModelSession, range: Range): boolean {
    const { executed } = past
    return (
      executed.length > this.#limits.answersMax &&
      executed.some((other) => range.number < other.number + other.count)
    )
  }

  #find(id: SessionId): ModelSession | undefined {
    return this.kept.find((past) => past.id === id)
  }
}

function overlap(a: Range, b: Range): boolean {
  return a.number < b.number + b.count && b.number < a.number + a.count
}

function bytesOf(answers: ReadonlyArray<StoredBatchResult>): number {
  return answers.reduce((total, { outcomes }) => total + outcomes.length, 0)
}
