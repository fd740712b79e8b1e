import { unlessMalformed } from "@lockstep/core"
import { readBatch } from "../../outbox/batch.ts"
import { eventsOf } from "../../outbox/event-batch.ts"
import { contradicts, isAfter, lastReadOf, markOf } from "./cursor.ts"
import {
  type EventPoll,
  type EventReply,
  POLL_HOLD_MS,
  type WatchAnswer,
  type WatchPoll,
  type WatchQuestion,
} from "./poll.ts"

/** The actions that a watch asks of its `Watcher`. */
export interface WatchPort {
  nextId(): number
  /** Returns an open question, with the latest `quiet` that a quorum confirms. */
  questionOf(id: number): WatchQuestion
  send(poll: Omit<EventPoll, Sender> | Omit<WatchPoll, Sender>): void
  answer(id: number, answer: WatchAnswer): void
  suspectRoster(): void
}

type Sender = "client" | "logId" | "type" | "partitions"
type WatchReply = Exclude<EventReply, { readonly _tag: "Moved" }>

/**
 * - `opening`: the first poll is on its way.
 * - `open`: the voter holds the questions.
 * - `silent`: the voter is down, or does not serve.
 * - `plain`: the voter is full, or has answered only the plain poll. Each question becomes a poll for whole batches.
 */
type Phase = "opening" | "open" | "silent" | "plain"

const OPEN_TIMEOUT_MS = 500
const REPLY_TIMEOUT_MS = POLL_HOLD_MS + 1000
/** The shortest interval between two openings, and between two plain polls for the same. */
const REPEAT_MS = 100
const FULL_PAUSE_MS = 60_000
/** Keeps a poll below 64 KiB, even with the longest keys. */
const POLL_QUESTIONS_MAX = 64

/**
 * Carries a client's questions to one voter, and sends each only once. Polls and replies are numbered. After a gap or
 * a timeout, it opens a new watch and sends the open questions again.
 */
export class VoterWatch {
  readonly #port: WatchPort
  readonly #unsent = new Set<number>()
  /** The sent questions, each with the `sequence` of its poll, or with the time at which to repeat its plain poll. */
  readonly #held = new Map<number, number>()
  readonly #plain = new Map<number, number>()
  /** For each question, the voter's last `quiet` apart from that of the current watch. */
  readonly #quiet = new Map<number, number>()
  #withdrawn: Array<number> = []
  #phase: Phase = "opening"
  #watch = newWatch(0, Number.NEGATIVE_INFINITY)
  #reopenMs = Number.NEGATIVE_INFINITY
  #scanMs = Number.NEGATIVE_INFINITY

  constructor(port: WatchPort) {
    this.#port = port
  }

  get isSilent(): boolean {
    return this.#phase === "silent"
  }

  get dueMs(): number {
    return this.#plain.size > 0 ? Math.min(this.#reopenMs, this.#scanMs) : this.#reopenMs
  }

  /** Returns the batch up to which the voter has found no answer to a `Read`. */
  quietOf(id: number): number {
    const { quiet, quietPolls } = this.#watch
    const isCovered = (this.#held.get(id) ?? quietPolls) < quietPolls
    return Math.max(this.#quiet.get(id) ?? 0, isCovered ? quiet : 0)
  }

  ask(id: number): void {
    if (!this.#held.has(id) && !this.#plain.has(id)) this.#unsent.add(id)
  }

  withdraw(id: number): void {
    if (this.#held.delete(id) && this.#phase === "open") this.#withdrawn.push(id)
    for (const ids of [this.#unsent, this.#plain, this.#quiet]) ids.delete(id)
  }

  /** Abandons the current watch, and opens another soon. */
  reopen(): void {
    this.#become("opening")
    this.#watch = newWatch(0, this.#watch.openedMs)
    this.#reopenMs = this.#watch.openedMs + REPEAT_MS
  }

  receive(reply: WatchReply, nowMs: number): void {
    if (this.#plain.has(reply.subscription)) return this.#receivePlain(reply, nowMs)
    if (reply.subscription !== this.#watch.id || this.#watch.id === 0) return
    if (reply._tag === "Answers") return this.#receiveAnswers(reply, nowMs)
    if (reply._tag === "Closed") {
      this.reopen()
      if (!reply.isFull) return
    } else if (this.#phase === "open") return
    this.#become("plain")
    this.#watch.isHeard = true
    this.#reopenMs = nowMs + (reply._tag === "Closed" ? FULL_PAUSE_MS : POLL_HOLD_MS)
  }

  poll(nowMs: number): void {
    if (nowMs >= this.#reopenMs) this.#open(nowMs)
    if (this.#phase === "open") this.#pollWatch()
    else if (this.#phase !== "opening") this.#pollPlain(nowMs)
  }

  #become(phase: Phase): void {
    if (phase === this.#phase) return
    for (const id of [...this.#held.keys(), ...this.#plain.keys()]) {
      this.#settle(id)
      this.#unsent.add(id)
    }
    this.#withdrawn = []
    this.#phase = phase
  }

  /** Notes that a question is no longer at the voter. */
  #settle(id: number): void {
    this.#quiet.set(id, this.quietOf(id))
    this.#held.delete(id)
    this.#plain.delete(id)
  }

  #open(nowMs: number): void {
    if (this.#phase === "open") this.#become("opening")
    else if (this.#watch.id !== 0 && !this.#watch.isHeard && !this.isSilent) {
      this.#become("silent")
      this.#port.suspectRoster()
    }
    // An unanswered opening keeps its id for a while, so that a slow reply still counts.
    const isAwaited =
      this.#watch.id !== 0 && !this.#watch.isHeard && nowMs < this.#watch.openedMs + REPLY_TIMEOUT_MS
    if (!isAwaited) this.#watch = newWatch(this.#port.nextId(), nowMs)
    this.#reopenMs = nowMs + (this.isSilent && !isAwaited ? REPLY_TIMEOUT_MS : OPEN_TIMEOUT_MS)
    const subscription = this.#watch.id
    this.#port.send({ _tag: "Watch", subscription, sequence: 0, asked: [], withdrawn: [] })
    // A partition that has split answers only this poll, until the client knows its children.
    this.#port.send({ _tag: "Locate", subscription, number: 0 })
  }

  #pollWatch(): void {
    const [watch, ids] = [this.#watch, [...this.#unsent]]
    this.#unsent.clear()
    // Withdrawals wait for a poll that is needed anyway.
    while (
      ids.length > 0 ||
      watch.answeredPolls >= watch.polls ||
      this.#withdrawn.length >= POLL_QUESTIONS_MAX
    ) {
      const asked = ids.splice(0, POLL_QUESTIONS_MAX).map((id) => [id, this.#port.questionOf(id)] as const)
      for (const [id] of asked) this.#held.set(id, watch.polls)
      const withdrawn = this.#withdrawn.splice(0, POLL_QUESTIONS_MAX)
      this.#port.send({ _tag: "Watch", subscription: watch.id, sequence: watch.polls++, asked, withdrawn })
    }
  }

  #receiveAnswers(
    { sequence, polls, quiet, answers }: Extract<EventReply, { _tag: "Answers" }>,
    nowMs: number,
  ): void {
    const watch = this.#watch
    if (sequence !== watch.replies || polls > watch.polls) return this.reopen()
    this.#become("open")
    this.#reopenMs = nowMs + REPLY_TIMEOUT_MS
    Object.assign(watch, { isHeard: true, replies: sequence + 1, answeredPolls: polls })
    for (const [id, answer] of answers) if (this.#held.has(id)) this.#answer(id, answer)
    // Only now, because `quiet` does not hold for the answered questions.
    if (quiet > 0) Object.assign(watch, { quiet, quietPolls: polls })
  }

  #answer(id: number, answer: WatchAnswer): void {
    this.#settle(id)
    this.#port.answer(id, answer)
  }

  #pollPlain(nowMs: number): void {
    if (nowMs >= this.#scanMs) {
      this.#scanMs = nowMs + REPEAT_MS
      for (const [id, repeatMs] of this.#plain) if (nowMs >= repeatMs) this.#unsent.add(id)
    }
    for (const id of this.#unsent) {
      const question = this.#port.questionOf(id)
      this.#unsent.delete(id)
      if (question._tag === "AwaitRun") this.#answer(id, { _tag: "Stopped" })
      // No poll carries it, and the next phase sends it.
      else if (this.isSilent) this.#held.set(id, Number.POSITIVE_INFINITY)
      else {
        const number =
          question._tag === "Locate"
            ? question.number
            : Math.max(lastReadOf(question.after), question.quiet, this.quietOf(id))
        this.#plain.set(id, nowMs + (question._tag === "Locate" ? OPEN_TIMEOUT_MS : REPLY_TIMEOUT_MS))
        this.#port.send({ _tag: question._tag, subscription: id, number })
      }
    }
  }

  /** Derives the answer that the voter would have given in a watch. */
  #receivePlain(reply: WatchReply, nowMs: number): void {
    const [id, question] = [reply.subscription, this.#port.questionOf(reply.subscription)]
    if (reply._tag === "Answers" || reply._tag === "Closed") return
    if (reply._tag !== "Batches") return this.#answer(id, reply)
    const { asked, position, batches } = reply
    if (question._tag !== "Read") return this.#answer(id, { _tag: "Position", position })
    if (contradicts(position, question.after)) return this.#answer(id, { _tag: "Diverged" })
    if (position.number > asked) return this.#answer(id, { _tag: "Expired" })
    const answer = unlessMalformed(() => answerIn(batches, question))
    if (answer !== undefined) return this.#answer(id, answer)
    this.#quiet.set(id, Math.max(this.quietOf(id), asked + batches.length))
    if (batches.length > 0) this.#unsent.add(id)
    else this.#plain.set(id, nowMs)
  }
}

interface WatchState {
  /** The id of the watch. It is zero between two watches. */
  readonly id: number
  readonly openedMs: number
  isHeard: boolean
  polls: number
  replies: number
  /** The polls that preceded the last reply. The voter's next reply needs a later one. */
  answeredPolls: number
  /** The voter's last `quiet`, and the number of polls that it covers. */
  quiet: number
  quietPolls: number
}

function newWatch(id: number, openedMs: number): WatchState {
  return { id, openedMs, isHeard: false, polls: 1, replies: 0, answeredPolls: 0, quiet: 0, quietPolls: 0 }
}

/** Throws Malformed. */
function answerIn(
  encoded: ReadonlyArray<Uint8Array>,
  { key, after }: Extract<WatchQuestion, { _tag: "Read" }>,
): WatchAnswer | undefined {
  const batches = encoded.map(readBatch)
  if (batches.some((batch) => contradicts(batch, after))) return { _tag: "Diverged" }
  const events = batches
    .flatMap((batch) =>
      eventsOf(batch).flatMap(({ key: owner, event, trace }, index, all) =>
        owner === key ? { event, trace, mark: markOf(batch, all.length - 1 - index) } : [],
      ),
    )
    .filter(({ mark }) => isAfter(mark, after))
  return events.length === 0 ? undefined : { _tag: "Events", events }
}
