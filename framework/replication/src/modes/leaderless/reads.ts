import type { ReplicaId } from "@lockstep/core"
import type { RoundEnd } from "../../protocol/quorum.ts"
import type { Message } from "./message.ts"
import type { Placement } from "./placement.ts"
import type { ReplicaState } from "./replica-state.ts"
import { rangeOf, type Route } from "./ring.ts"
import type { Update } from "./update.ts"

/**
 * A read first queries only as many replicas as it needs. After this delay it queries all of them, and
 * retries with exponential backoff until `TIMEOUT_MS`.
 */
const HEDGE_MS = 30
const GIVE_UP_MS = 1500

/** A read that `needed` replicas must reply to. Their rows are merged into the coordinator's store. */
export interface Read {
  readonly route: Route
  readonly ids: ReadonlyArray<string>
  readonly needed: number
  readonly traces: ReadonlyArray<string>
  readonly onQuorum: () => void
  readonly onFailed: (missing: ReadonlyArray<ReplicaId>) => void
}

type Answer = Pick<Message<"Rows">, "isFilled" | "rows" | "stale">

interface Round {
  readonly read: Read
  readonly token: number
  readonly placement: Placement
  readonly sinceMs: number
  readonly asked: Set<ReplicaId>
  readonly answered: Map<ReplicaId, Answer>
  /**
   * Ranges of the actors being read. Empty if the coordinator already holds their writes from earlier epochs.
   */
  readonly ranges: ReadonlyArray<number>
  readonly observed: ((end: RoundEnd) => void) | undefined
  versions: ReadonlyArray<Update> | undefined
  againMs: number
}

/**
 * Runs quorum reads. The coordinator sends its row versions to the other owners and merges the newer changes
 * that they return.
 */
export class Reads {
  readonly #state: ReplicaState
  readonly #onStale: (owner: ReplicaId, ids: ReadonlyArray<string>) => void
  readonly #rounds = new Map<number, Round>()
  #turn = 0

  constructor(state: ReplicaState, onStale: (owner: ReplicaId, ids: ReadonlyArray<string>) => void) {
    this.#state = state
    this.#onStale = onStale
  }

  begin(read: Read): void {
    const state = this.#state
    const { replica, placement, isFilled } = state
    const { route, ids, needed, traces } = read
    const round: Round = {
      read,
      token: state.nextToken(),
      placement,
      sinceMs: state.nowMs,
      asked: new Set([replica]),
      answered: new Map(state.isReady ? [[replica, { isFilled, rows: [], stale: [] }]] : []),
      ranges: isFilled && route.owners.includes(replica) ? [] : [...new Set(ids.map(rangeOf))],
      observed:
        traces.length === 0 ? undefined : state.options.quorums?.begin({ kind: "read", needed, traces }),
      versions: undefined,
      againMs: HEDGE_MS,
    }
    if (this.#hasQuorum(round)) return this.#end(round, true)
    this.#rounds.set(round.token, round)
    const unanswered = this.#unanswered(round)
    const prompt = unanswered.filter(state.peers.isPrompt)
    const lacking = needed - round.answered.size
    if (round.ranges.length > 0 || prompt.length < lacking) return this.#ask(round, unanswered)
    const first = this.#turn++ % prompt.length
    this.#ask(round, [...prompt, ...prompt].slice(first, first + lacking))
  }

  answered(from: ReplicaId, answer: Message<"Rows">): void {
    const round = this.#rounds.get(answer.token)
    if (round === undefined || !answer.isReady || answer.epoch !== round.placement.roster.epoch) return
    const { ledger, counts } = this.#state
    const news = ledger.join(answer.rows)
    // a row was handed off meanwhile, so resend current versions
    if (news === undefined) return void (round.versions = undefined)
    counts.stale += news
    counts.repaired.read += news
    round.answered.set(from, answer)
    if (this.#hasQuorum(round)) this.#end(round, true)
  }

  tick(): void {
    const { nowMs, placement, peers } = this.#state
    for (const round of this.#rounds.values()) {
      const ms = nowMs - round.sinceMs
      if (round.placement !== placement || (ms >= GIVE_UP_MS && round.againMs > HEDGE_MS))
        this.#end(round, false)
      else if (ms >= round.againMs) {
        round.againMs = 2 * ms
        for (const replica of round.asked) if (!round.answered.has(replica)) peers.missed(replica)
        this.#ask(round, this.#unanswered(round))
      }
    }
  }

  #hasQuorum({ read, placement, answered, ranges }: Round): boolean {
    return (
      read.route.preferred.filter((replica) => answered.has(replica)).length >= read.needed &&
      ranges.every((range) => placement.coversPast(range, answered, this.#state))
    )
  }

  #unanswered({ read, placement, answered, ranges }: Round): ReadonlyArray<ReplicaId> {
    const former = ranges.flatMap((range) => placement.formerOwners(range))
    const all = new Set([...this.#state.membersOf(read.route), ...former])
    return [...all].filter((replica) => replica !== this.#state.replica && !answered.has(replica))
  }

  #ask(round: Round, whom: ReadonlyArray<ReplicaId>): void {
    const versions = (round.versions ??= round.read.ids.map((id) => [id, this.#state.ledger.row(id).head]))
    for (const replica of whom) {
      round.asked.add(replica)
      this.#state.tell(replica, { _tag: "Read", token: round.token, versions })
    }
  }

  #end(round: Round, isReached: boolean): void {
    const { read, asked, answered } = round
    this.#rounds.delete(round.token)
    const repaired = this.#repair(round)
    round.observed?.({ isReached, asked: [...asked], answered: [...answered.keys()], repaired })
    if (isReached) read.onQuorum()
    else read.onFailed(this.#unanswered(round))
  }

  /**
   * Schedules read repair. Returns the owners that were missing changes held by the coordinator or another
   * responder.
   */
  #repair({ read, answered }: Round): ReadonlyArray<ReplicaId> {
    const news = [...answered.values()].flatMap(({ rows }) => rows)
    return read.route.owners.filter((owner) => {
      const answer = answered.get(owner)
      if (answer === undefined || news.length + answer.stale.length === 0) return false
      if (owner === this.#state.replica) return true // it has joined them
      const [sent, ids] = [new Map(answer.rows), new Set(answer.stale)]
      for (const [id] of news) {
        const row = sent.get(id)
        if (row === undefined || !this.#state.ledger.row(id).hasVersionOf(row)) ids.add(id)
      }
      this.#state.counts.stale += ids.size
      if (ids.size > 0) this.#onStale(owner, [...ids])
      return ids.size > 0
    })
  }
}
