import { asBuffer, type Partition, partitionOf } from "@lockstep/core"
import type { ChannelPosition } from "../../outbox/batch.ts"
import { cursorPrefixOf, type EventMark, formatMark, type KnownLogs, markOf } from "./cursor.ts"
import { CursorDiverged, CursorExpired } from "./errors.ts"
import type { KeyEvent, WatchAnswer, WatchQuestion } from "./poll.ts"
import { type EventSubscriberOptions, startsOf, type VotedEvent } from "./subscriber.ts"
import {
  agreedOf,
  agreedPositionOf,
  numberToLocate,
  type ReaderStart,
  refusalErrorOf,
  startMarkOf,
  type SubscriptionError,
} from "./agreement.ts"
import type { AskedQuestion, Asker, Watcher } from "./watcher.ts"

interface KeySubscriberOptions
  extends Pick<EventSubscriberOptions, "type" | "after" | "quorumOf">, KnownLogs {
  readonly key: string
  /** The watcher of the actor's class and partition. */
  readonly watcher: Watcher
  /** This callback runs when `start`, `error` or the result of `take()` may have changed. */
  readonly onChange?: () => void
}

interface Place {
  readonly type: string
  readonly partition: Partition
  readonly start: ReaderStart
}

/**
 * The protocol of a subscription to one actor. It accepts an event if a quorum names it as the next after its mark,
 * so a liar can neither add nor omit one. Call `take()` until it returns nothing, and then `ask()`. A slow consumer
 * thus holds one answer, and delays no other.
 */
export class KeySubscriber {
  readonly #options: KeySubscriberOptions
  #watcher: Watcher
  #place: Place
  #prefix: string
  readonly #queue: Array<VotedEvent> = []
  /** The place after the last accepted event. Undefined until the start is located. */
  #mark: EventMark | undefined
  /** A batch up to which the voters of an earlier watcher have found no further event. */
  #quiet = 0
  #start: string | undefined
  #hasRead = false
  #error: SubscriptionError | undefined
  #asked: AskedQuestion | undefined
  /** The question of `advance()`, and the last batch that it has passed. */
  #advancing: AskedQuestion | undefined
  #advanced = 0

  /** Throws InvalidArgument if `after` is not a cursor for these events. */
  constructor(options: KeySubscriberOptions) {
    this.#options = options
    this.#watcher = options.watcher
    this.#place = this.#placeIn(options)
    this.#prefix = cursorPrefixOf(options, options)
  }

  /** The cursor at which the subscription begins. Undefined until a quorum has confirmed it. */
  get start(): string | undefined {
    return this.#start
  }

  /** The reason why the subscription ends, once `take()` returns nothing. */
  get error(): SubscriptionError | undefined {
    return this.#error
  }

  take(): VotedEvent | undefined {
    return this.#queue.shift()
  }

  /**
   * Continues at the actor's watcher under a new number of partitions. Call `ask()` afterwards. All that the subscriber
   * has learnt precedes the split, so it also holds in a child's copy of the events.
   */
  follow(watcher: Watcher, known: KnownLogs): void {
    const read = this.#asked?.current()
    if (read?._tag === "Read") this.#quiet = read.quiet
    this.withdraw()
    this.#watcher = watcher
    this.#place = this.#placeIn(known)
    this.#prefix = cursorPrefixOf(this.#options, known)
  }

  /** Asks for the start or for the next events, unless a question is open. */
  ask(): void {
    if (this.#asked !== undefined || this.#error !== undefined) return
    if (this.#mark === undefined) return this.#locate(numberToLocate(this.#place.start, [], 1), new Map())
    this.#ask(
      { _tag: "Read", key: this.#options.key, after: this.#mark, quiet: this.#quiet },
      (answers, quorum) => this.#read([...answers.values()], quorum),
    )
  }

  /** Reports a cursor after the batches in which a quorum has found no event of the actor, unless an event comes first. */
  advance(onCursor: (cursor: string) => void): void {
    const [read, { quorumOf }] = [this.#asked?.current(), this.#options]
    if (read?._tag !== "Read" || this.#queue.length > 0) return
    if (read.quiet <= Math.max(read.after.number, this.#advanced)) return
    const onAnswers: Asker["onAnswers"] = (answers, quorum) => {
      const agreed = agreedPositionOf(positionsOf(answers), quorum)
      if (agreed === undefined || agreed.number < read.quiet) return
      this.#advancing?.withdraw()
      if (agreed.number > read.quiet) return // the batch has been trimmed meanwhile
      this.#advanced = agreed.number
      onCursor(this.#prefix + formatMark(markOf(agreed)))
    }
    this.#advancing?.withdraw()
    this.#advancing = this.#watcher.ask({ _tag: "Locate", number: read.quiet }, { quorumOf, onAnswers })
  }

  /** Withdraws the open questions. */
  withdraw(): void {
    this.#asked?.withdraw()
    this.#advancing?.withdraw()
    this.#asked = this.#advancing = undefined
  }

  #placeIn(known: KnownLogs): Place {
    const [{ type, key }, { count, at }] = [this.#options, startsOf(this.#options, known)]
    const start = at(partitionOf({ type, key }, { partitions: count, tags: known.tags }))
    return { type, partition: this.#watcher.partition, start }
  }

  #ask(question: WatchQuestion, decide: Asker["onAnswers"]): void {
    const { type, quorumOf, onChange } = this.#options
    this.withdraw()
    this.#asked = this.#watcher.ask(question, {
      quorumOf,
      onAnswers: (answers, quorum) => {
        const before = this.#mark
        this.#error = refusalErrorOf(type, [...answers.values()], quorum)
        if (this.#error === undefined) decide(answers, quorum)
        if (this.#error === undefined && this.#mark === before) return
        this.withdraw()
        onChange?.()
      },
    })
  }

  /** `heads` has the first position that each voter has named. */
  #locate(number: number, heads: Map<string, number>): void {
    this.#ask({ _tag: "Locate", number }, (answers, quorum) => {
      for (const [voter, answer] of answers)
        if (answer._tag === "Position" && !heads.has(voter)) heads.set(voter, answer.position.number)
      const agreed = agreedPositionOf(positionsOf(answers), quorum)
      if (agreed === undefined) {
        const next = numberToLocate(this.#place.start, [...heads.values()], quorum)
        return next === number ? undefined : this.#locate(next, heads)
      }
      const mark = startMarkOf(this.#place, agreed)
      if (mark instanceof Error) return void (this.#error = mark)
      this.#mark = mark
      this.#start ??= this.#prefix + formatMark(mark)
    })
  }

  #read(answers: ReadonlyArray<WatchAnswer>, quorum: number): void {
    const isAgreed = (tag: WatchAnswer["_tag"]): boolean =>
      answers.filter(({ _tag }) => _tag === tag).length >= quorum
    if (isAgreed("Diverged")) this.#error = new CursorDiverged(this.#place)
    else if (!isAgreed("Expired")) this.#accept(answers, quorum)
    else if (this.#place.start !== "oldest" || this.#hasRead) this.#error = new CursorExpired(this.#place)
    else this.#mark = undefined // the oldest batch was trimmed before it could be read
  }

  /** The lists of correct voters differ only in length. */
  #accept(answers: ReadonlyArray<WatchAnswer>, quorum: number): void {
    const lists = answers.map((answer) => (answer._tag === "Events" ? answer.events : []))
    for (let index = 0; ; index++) {
      const copies = lists.flatMap((events) => events[index] ?? [])
      const next = agreedOf(copies, quorum, identityOf)
      if (next === undefined) return
      const { mark, event, trace } = next
      // Copied, because a slow consumer would otherwise retain the whole reply.
      this.#queue.push({
        key: this.#options.key,
        event: new Uint8Array(event),
        trace,
        cursor: this.#prefix + formatMark(mark),
      })
      this.#mark = mark
      this.#hasRead = true
    }
  }
}

function positionsOf(answers: ReadonlyMap<string, WatchAnswer>): ReadonlyArray<ChannelPosition> {
  return [...answers.values()].flatMap((one) => (one._tag === "Position" ? one.position : []))
}

function identityOf({ mark, event, trace }: KeyEvent): string {
  return JSON.stringify([formatMark(mark), trace]) + asBuffer(event).toString("latin1")
}
