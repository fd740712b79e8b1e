import { type ClientId, invariant, type Partition, type ReplicaId, type Roster } from "@lockstep/core"
import { RosterRefreshBackoff } from "../../client/roster-refresh-backoff.ts"
import { agreedSplitOf } from "./agreement.ts"
import { encodeEventPoll, type EventReply, type WatchAnswer, type WatchQuestion } from "./poll.ts"
import type { SubscriberInput, SubscriberOutput } from "./subscriber.ts"
import { VoterWatch } from "./voter-watch.ts"

interface WatcherOptions {
  readonly client: ClientId
  readonly type: string
  readonly partition: Partition
  readonly logId: string
  readonly roster: Roster
  /** The number of partitions, if the group is known to have split. */
  readonly partitions?: number | undefined
  /** Returns a positive number that none of the client's subscriptions has used. */
  readonly nextId: () => number
  /** Asks for a call of `poll()` soon. */
  readonly onAsk?: () => void
}

/** The owner of a question. */
export interface Asker {
  readonly quorumOf: (voters: ReadonlyArray<ReplicaId>) => number
  /** Receives the latest answer of each current voter, if a quorum has answered. Withdraw a decided question. */
  readonly onAnswers: (answers: ReadonlyMap<string, WatchAnswer>, quorum: number) => void
}

export interface AskedQuestion {
  readonly withdraw: () => void
  /** Returns the open question. A `Read` has the highest `quiet` that a quorum has confirmed. */
  readonly current: () => WatchQuestion
}

interface OpenQuestion extends Asker {
  question: WatchQuestion
  readonly answers: Map<string, WatchAnswer>
}

/** The pause before voters whose answers decide nothing are asked again. */
const REPEAT_MS = 100

/**
 * Puts all of a client's questions about one class in one partition to the voters, with one watch for each voter.
 * Call `poll()` after inputs and questions, and at `dueMs`. A watcher serves one number of partitions: after `Expanded`,
 * its questions go to new watchers.
 */
export class Watcher {
  readonly #options: WatcherOptions
  readonly #questions = new Map<number, OpenQuestion>()
  readonly #undecided = new Set<number>()
  readonly #voters = new Map<string, VoterWatch>()
  readonly #refreshes = new RosterRefreshBackoff()
  /** Each voter's latest `Moved`. */
  readonly #hints = new Map<string, EventReply>()
  readonly #expansions = new RosterRefreshBackoff()
  readonly #outputs: Array<SubscriberOutput> = []
  #roster: Roster
  #suspectsRoster = false
  #repeatMs = Number.POSITIVE_INFINITY

  constructor(options: WatcherOptions) {
    this.#options = options
    this.#roster = options.roster
    for (const voter of options.roster.voters) this.#addVoter(voter)
  }

  get partition(): Partition {
    return this.#options.partition
  }

  /** The time at which the next work is due. It is infinite while there is no question. */
  get dueMs(): number {
    if (this.#questions.size === 0) return Number.POSITIVE_INFINITY
    return Math.min(this.#repeatMs, ...Array.from(this.#voters.values(), ({ dueMs }) => dueMs))
  }

  ask(question: WatchQuestion, asker: Asker): AskedQuestion {
    const id = this.#options.nextId()
    this.#questions.set(id, { ...asker, question, answers: new Map() })
    for (const voter of this.#voters.values()) voter.ask(id)
    this.#options.onAsk?.()
    const withdraw = (): void => {
      this.#questions.delete(id)
      this.#undecided.delete(id)
      for (const voter of this.#voters.values()) voter.withdraw(id)
    }
    return { withdraw, current: () => this.#questionOf(id) }
  }

  /** Ignores inputs that are meant for others. */
  handle(input: SubscriberInput, nowMs: number): void {
    if (input._tag === "Reconnected") for (const voter of this.#voters.values()) voter.reopen()
    else if (input._tag === "Roster" && input.partition === this.partition) this.#follow(input.roster)
    else if (input._tag === "Reply" && input.reply.partition === this.partition) {
      if (input.reply.epoch > this.#roster.epoch) this.#suspectsRoster = true
      const voter = this.#voters.get(input.from)
      if (input.reply._tag !== "Moved") voter?.receive(input.reply, nowMs)
      else if (voter !== undefined) this.#hints.set(input.from, input.reply)
    }
  }

  poll(nowMs: number): ReadonlyArray<SubscriberOutput> {
    const [any] = this.#questions.values()
    if (any === undefined) return []
    const voters = [...this.#voters.values()]
    if (nowMs >= this.#repeatMs) {
      for (const id of this.#undecided) for (const voter of voters) voter.ask(id)
      this.#undecided.clear()
      this.#repeatMs = Number.POSITIVE_INFINITY
    }
    for (const voter of voters) voter.poll(nowMs)
    if (this.#undecided.size > 0) this.#repeatMs = Math.min(this.#repeatMs, nowMs + REPEAT_MS)
    const quorum = any.quorumOf(this.#roster.voters)
    const stated = agreedSplitOf([...this.#hints.values()], quorum, this.#options.partitions)
    if (stated !== undefined && this.#expansions.tryRefresh(nowMs))
      this.#outputs.push({ _tag: "Expand", partition: this.partition, stated })
    const lacksQuorum = voters.filter(({ isSilent }) => !isSilent).length < quorum
    if ((this.#suspectsRoster || lacksQuorum) && this.#refreshes.tryRefresh(nowMs)) {
      this.#suspectsRoster = false
      this.#outputs.push({ _tag: "Refresh", partition: this.partition })
    }
    return this.#outputs.splice(0)
  }

  #follow(roster: Roster): void {
    if (roster.epoch <= this.#roster.epoch) return
    const removed = this.#roster.voters.filter((voter) => !roster.voters.includes(voter))
    for (const [id, open] of this.#questions) {
      open.question = this.#questionOf(id)
      for (const voter of removed) open.answers.delete(voter)
      if (open.answers.size > 0) this.#undecided.add(id)
    }
    this.#roster = roster
    this.#refreshes.reset()
    for (const voter of removed) for (const byVoter of [this.#voters, this.#hints]) byVoter.delete(voter)
    for (const voter of roster.voters) if (!this.#voters.has(voter)) this.#addVoter(voter)
  }

  #addVoter(replica: ReplicaId): void {
    const { client, logId, type, partition, partitions, nextId } = this.#options
    const voter = new VoterWatch({
      nextId,
      questionOf: (id) => this.#questionOf(id),
      send: (poll) => {
        const bytes = encodeEventPoll({ ...poll, client, logId, type, partitions })
        this.#outputs.push({ _tag: "Poll", partition, replica, bytes })
      },
      answer: (id, answer) => {
        const { answers, quorumOf, onAnswers } = this.#openOf(id)
        const quorum = quorumOf(this.#roster.voters)
        if (answers.set(replica, answer).size < quorum) return
        this.#undecided.add(id)
        onAnswers(answers, quorum)
      },
      suspectRoster: () => void (this.#suspectsRoster = true),
    })
    this.#voters.set(replica, voter)
    for (const id of this.#questions.keys()) voter.ask(id)
  }

  /** The (f+1)th highest `quiet` is no higher than that of some correct voter. */
  #questionOf(id: number): WatchQuestion {
    const { question, quorumOf } = this.#openOf(id)
    if (question._tag !== "Read") return question
    const claims = Array.from(this.#voters.values(), (voter) => voter.quietOf(id)).toSorted((a, b) => b - a)
    const quiet = claims[quorumOf(this.#roster.voters) - 1] ?? 0
    return quiet > question.quiet ? { ...question, quiet } : question
  }

  #openOf(id: number): OpenQuestion {
    const open = this.#questions.get(id)
    invariant(open !== undefined, "a voter's watch carries only open questions")
    return open
  }
}

/**
 * Calls `onStop` once a run's status is worth a query: most voters say that it has stopped, or cannot wait for it.
 * Liars are a minority, so they can neither prevent this nor cause it alone. Returns the function that ends the wait.
 */
export function awaitRun(
  watcher: Watcher,
  { key, token }: Readonly<Record<"key" | "token", string>>,
  onStop: () => void,
): () => void {
  const { withdraw } = watcher.ask(
    { _tag: "AwaitRun", key, token },
    {
      quorumOf: (voters) => Math.floor(voters.length / 2) + 1,
      onAnswers: () => {
        withdraw()
        onStop()
      },
    },
  )
  return withdraw
}
