import { accessDenialReason } from "@lockstep/actor"
import { invariant } from "@lockstep/core"
import { isOpen } from "../../outbox/runs.ts"
import { contradicts, lastReadOf } from "./cursor.ts"
import { KeyIndex } from "./key-index.ts"
import {
  encodeEventReply,
  type EventReply,
  FORGET_MS,
  type KeyEvent,
  POLL_HOLD_MS,
  type WatchAnswer,
  type WatchPoll,
  type WatchQuestion,
} from "./poll.ts"
import {
  callerOf,
  type EventServerOptions,
  type EventServerOutput,
  idOf,
  isInterrupted,
  isOutdated,
  nearestPositionOf,
  refusalOf,
  type ServedEvents,
  splitCountOf,
} from "./served.ts"

type WatchAddress = Pick<WatchPoll, "client" | "subscription" | "type">

/** One client's open questions about one class. */
interface Watch extends WatchAddress {
  readonly questions: Map<number, HeldQuestion>
  /** The questions that may have an answer, oldest first. The others have none. */
  readonly woken: Set<HeldQuestion>
  polls: number
  replies: number
  /** The value of `polls` at the last reply. The next reply needs a later poll. */
  answeredPolls: number
  polledMs: number
  repliedMs: number
  /** The reply as of `position`. It leaves when that position is committed. */
  unsent: { readonly bytes: Uint8Array; readonly position: number } | undefined
}

interface HeldQuestion {
  readonly id: number
  readonly watch: Watch
  readonly question: WatchQuestion
  /** Names the actor or the run that wakes the question. */
  readonly topic: string
  /** For a `Read`, a batch up to which the actor has no further event. */
  quiet: number
}

/** Limits on the estimated memory. A caller's share holds about 100,000 questions with short keys. */
const HELD_BYTES_MAX = 256 * 1024 * 1024
const CALLER_BYTES_MAX = 64 * 1024 * 1024
const WATCH_BYTES = 16 * 1024
const QUESTION_BYTES = 600

/** A reply ends with the answer that reaches the first size, and an answer with the event that reaches the second. */
const REPLY_BYTES = 96 * 1024
const ANSWER_BYTES = 64 * 1024
/** An upper bound for the fixed fields of an answer or an event. */
const OVERHEAD_BYTES = 100
const SCAN_MS = 100

/** Holds clients' questions about single actors and runs. A question costs no time until its topic changes. */
export class WatchServer {
  readonly #options: EventServerOptions
  readonly #watches = new Map<string, Watch>()
  /** The watches that may have a reply. */
  readonly #due = new Set<Watch>()
  readonly #topics = new Map<string, Set<HeldQuestion>>()
  readonly #indexes = new Map<string, KeyIndex>()
  readonly #bytesByCaller = new Map<string, number>()
  readonly #outputs: Array<EventServerOutput> = []
  #bytes = 0
  #served: ServedEvents = { log: undefined, position: 0, committed: undefined, epoch: 0 }
  #scannedMs = Number.NEGATIVE_INFINITY

  constructor(options: EventServerOptions) {
    this.#options = options
  }

  get size(): number {
    return this.#watches.size
  }

  handle(poll: WatchPoll, served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    this.#follow(served)
    // A plain poll accompanies each opening, and its reply names the number of partitions.
    if (isOutdated(poll, served)) return this.poll(served, nowMs)
    const watch = this.#watches.get(idOf(poll)) ?? this.#open(poll)
    if (poll.sequence > watch.polls) this.#close(watch, "lost")
    else if (poll.sequence === watch.polls) this.#update(watch, poll, nowMs)
    return this.poll(served, nowMs)
  }

  poll(served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    this.#follow(served)
    if (nowMs >= this.#scannedMs + SCAN_MS) this.#scan(nowMs)
    if (served.committed !== undefined) {
      for (const [type, index] of this.#indexes) this.#advance(type, index)
      for (const watch of this.#due) this.#serve(watch, served.committed, nowMs)
    }
    return this.#outputs.splice(0)
  }

  #follow(served: ServedEvents): void {
    const before = this.#served
    this.#served = served
    if (splitCountOf(before) !== splitCountOf(served))
      for (const watch of this.#watches.values()) this.#close(watch, "lost")
    if (!isInterrupted(before, served)) return
    if (before.log !== served.log) this.#indexes.clear()
    if (served.runs !== undefined) served.runs.onStop = ({ token }) => this.#wake(this.#topics.get(token), 0)
    for (const watch of this.#watches.values()) if (watch.replies > 0) this.#close(watch, "lost")
  }

  #open({ client, subscription, type }: WatchPoll): Watch {
    const watch: Watch = {
      client,
      subscription,
      type,
      questions: new Map(),
      woken: new Set(),
      polls: 0,
      replies: 0,
      answeredPolls: 0,
      polledMs: 0,
      repliedMs: Number.NEGATIVE_INFINITY,
      unsent: undefined,
    }
    this.#watches.set(idOf(watch), watch)
    this.#charge(watch, WATCH_BYTES)
    return watch
  }

  #update(watch: Watch, { asked, withdrawn }: WatchPoll, nowMs: number): void {
    watch.polls++
    watch.polledMs = nowMs
    this.#due.add(watch)
    for (const id of withdrawn) this.#release(watch.questions.get(id))
    for (const [id, question] of asked) {
      this.#release(watch.questions.get(id))
      const quiet = question._tag === "Read" ? Math.max(question.quiet, lastReadOf(question.after)) : 0
      const held = { id, watch, question, topic: topicOf(watch.type, question), quiet }
      watch.questions.set(id, held)
      watch.woken.add(held)
      this.#topics.set(held.topic, (this.#topics.get(held.topic) ?? new Set()).add(held))
      this.#charge(watch, sizeOfQuestion(question))
    }
    if (this.#bytes > HELD_BYTES_MAX || (this.#bytesByCaller.get(callerOf(watch)) ?? 0) > CALLER_BYTES_MAX)
      this.#close(watch, "full")
  }

  #scan(nowMs: number): void {
    this.#scannedMs = nowMs
    for (const watch of this.#watches.values())
      if (nowMs >= watch.polledMs + FORGET_MS) this.#forget(watch)
      else if (nowMs >= watch.repliedMs + POLL_HOLD_MS) this.#due.add(watch)
  }

  #advance(type: string, index: KeyIndex): void {
    index.advance((key) => {
      if (key !== undefined) return this.#wake(this.#topics.get(`${type} ${key}`), index.through)
      for (const watch of this.#watches.values())
        if (watch.type === type) this.#wake(watch.questions.values(), index.through)
    })
  }

  /** A question that has slept until now has had no event up to batch `quiet`. */
  #wake(questions: Iterable<HeldQuestion> | undefined, quiet: number): void {
    for (const held of questions ?? []) {
      if (!held.watch.woken.has(held)) held.quiet = Math.max(held.quiet, quiet)
      held.watch.woken.add(held)
      this.#due.add(held.watch)
    }
  }

  #serve(watch: Watch, committed: number, nowMs: number): void {
    while ((watch.unsent ??= this.#replyTo(watch, nowMs)) !== undefined) {
      if (watch.unsent.position > committed) return
      this.#outputs.push({ to: watch.client, bytes: watch.unsent.bytes })
      watch.unsent = undefined
    }
    this.#due.delete(watch)
  }

  #replyTo(watch: Watch, nowMs: number): Watch["unsent"] {
    if (watch.answeredPolls === watch.polls) return undefined
    const answers: Array<readonly [number, WatchAnswer]> = []
    let room = REPLY_BYTES
    for (const held of watch.woken) {
      const answer = this.#answerTo(held)
      watch.woken.delete(held)
      if (answer === undefined) continue
      this.#release(held)
      answers.push([held.id, answer])
      if ((room -= sizeOfAnswer(answer)) <= 0) break
    }
    // A client that may only wait for runs does not learn how many events there are.
    const index = refusalOf(watch, this.#options) ? undefined : this.#indexes.get(watch.type)
    // An idle replica seldom steps, so the client's next poll drives an index that is behind.
    const isDue = index?.isBehind === true || nowMs >= watch.repliedMs + POLL_HOLD_MS
    if (answers.length === 0 && !isDue) return undefined
    const quiet = watch.woken.size === 0 ? (index?.through ?? 0) : 0
    watch.answeredPolls = watch.polls
    watch.repliedMs = nowMs
    const reply = { ...this.#addressOf(watch), sequence: watch.replies++, polls: watch.polls, quiet, answers }
    return { bytes: encodeEventReply({ _tag: "Answers", ...reply }), position: this.#served.position }
  }

  /** Returns undefined if the question must wait. */
  #answerTo({ watch, question, quiet }: HeldQuestion): WatchAnswer | undefined {
    const [{ type }, { log }] = [watch, this.#served]
    if (question._tag === "AwaitRun") return this.#canAwait(watch, question) ? undefined : { _tag: "Stopped" }
    if (log === undefined) return { _tag: "UnknownClass" }
    const refusal = refusalOf(watch, this.#options)
    if (refusal !== undefined) return refusal
    if (question._tag === "Locate")
      return { _tag: "Position", position: nearestPositionOf(log, type, question.number) }
    const { key, after } = question
    if (contradicts(nearestPositionOf(log, type, after.number), after)) return { _tag: "Diverged" }
    if (log.channelOf(type).trimmed.number > quiet) return { _tag: "Expired" }
    let index = this.#indexes.get(type)
    if (index === undefined) {
      this.#indexes.set(type, (index = new KeyIndex(log, type)))
      this.#advance(type, index)
    }
    const events: Array<KeyEvent> = []
    let room = ANSWER_BYTES
    for (const event of index.eventsOf(key, after)) {
      events.push(event)
      if ((room -= sizeOfEvent(event)) <= 0) break
    }
    return events.length === 0 ? undefined : { _tag: "Events", events }
  }

  /** A client that may not start the workflow learns nothing, not even when the run ends. */
  #canAwait({ client, type }: Watch, { key, token }: Readonly<Record<"key" | "token", string>>): boolean {
    const [{ definitions, callers }, run] = [this.#options, this.#served.runs?.get(token)]
    if (run?.type !== type || run.key !== key || !isOpen(run) || run.state === "suspended") return false
    const member = definitions.get(type)?.members.get(run.member)
    return member?.workflow !== undefined && accessDenialReason(member, client, callers) === undefined
  }

  #close(watch: Watch, reason: "lost" | "full"): void {
    this.#forget(watch)
    const bytes = encodeEventReply({ _tag: "Closed", ...this.#addressOf(watch), isFull: reason === "full" })
    this.#outputs.push({ to: watch.client, bytes })
  }

  #addressOf({ subscription }: Watch): Pick<EventReply, "subscription" | "partition" | "epoch"> {
    return { subscription, partition: this.#options.partition, epoch: this.#served.epoch }
  }

  #forget(watch: Watch): void {
    for (const held of watch.questions.values()) this.#release(held)
    this.#watches.delete(idOf(watch))
    this.#due.delete(watch)
    this.#charge(watch, -WATCH_BYTES)
    invariant(this.size > 0 || this.#bytes + this.#topics.size === 0, "each held question belongs to a watch")
  }

  #release(held: HeldQuestion | undefined): void {
    if (held === undefined) return
    const { id, watch, question, topic } = held
    watch.questions.delete(id)
    watch.woken.delete(held)
    const others = this.#topics.get(topic)
    others?.delete(held)
    if (others?.size === 0) this.#topics.delete(topic)
    this.#charge(watch, -sizeOfQuestion(question))
  }

  #charge(watch: Watch, bytes: number): void {
    const caller = callerOf(watch)
    const total = (this.#bytesByCaller.get(caller) ?? 0) + bytes
    this.#bytes += bytes
    if (total === 0) this.#bytesByCaller.delete(caller)
    else this.#bytesByCaller.set(caller, total)
  }
}

function topicOf(type: string, question: WatchQuestion): string {
  if (question._tag === "Locate") return ""
  return question._tag === "Read" ? `${type} ${question.key}` : question.token
}

function sizeOfQuestion(question: WatchQuestion): number {
  if (question._tag === "Locate") return QUESTION_BYTES
  const other = question._tag === "Read" ? question.after.hash : question.token
  return QUESTION_BYTES + 2 * (question.key.length + other.length)
}

function sizeOfAnswer(answer: WatchAnswer): number {
  if (answer._tag === "Events") return answer.events.reduce((sum, event) => sum + sizeOfEvent(event), 0)
  return OVERHEAD_BYTES + (answer._tag === "Forbidden" ? Buffer.byteLength(answer.detail) : 0)
}

function sizeOfEvent({ event, trace }: KeyEvent): number {
  return OVERHEAD_BYTES + event.length + trace.length
}
