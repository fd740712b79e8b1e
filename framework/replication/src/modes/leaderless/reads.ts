import type { ReplicaId } from "@lockstep/core"
import type { RoundEnd } from "../../protocol/quorum.ts"
import type { Message } from "./message.ts"
import type { Placement } from "./placement.ts"
import type { ReplicaState } from "./replica-state.ts"
import { rangeOf, type Route } from "./ring.ts"
import type { Update } from "./update.ts"

/** As few are asked as will do. After so long all are, and then half as often each time; at last the round gives up. Milliseconds. */
const HEDGE_MS = 30
const GIVE_UP_MS = 1500

/** What is to be read into the coordinator's own rows. */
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
  /** Those of the actors, while the coordinator lacks their past. */
  readonly ranges: ReadonlyArray<number>
  readonly observed: ((end: RoundEnd) => void) | undefined
  versions: ReadonlyArray<Update> | undefined
  againMs: number
}

/** Read quorums: the coordinator says which versions it has, and joins what others have beyond them. */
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
    if (news === undefined) return void (round.versions = undefined) // a row was handed over meanwhile: ask anew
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

  /** Yields the owners that lacked something of what the coordinator had, or another one sent. */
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
