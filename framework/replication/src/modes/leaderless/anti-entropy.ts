import type { ReplicaId } from "@lockstep/core"
import type { Message } from "./message.ts"
import type { ReplicaState } from "./replica-state.ts"
import { bucketOf } from "./ring.ts"

/** Pause between two background anti-entropy passes. */
const PAUSE_MS = 2000
/** Initial retry backoff, which doubles with each try. A request is sent at most `TRIES_MAX` times. */
const AGAIN_MS = 200
const TRIES = 4
/**
 * Try limit for row reads after a disk loss. The replica cannot recover without the rows, which may be large
 * and far away.
 */
const RECOVERY_TRIES = 32
/**
 * Maximum number of ranges per `List` request. Row reads adapt their page size to keep a reply near
 * `BYTES_MAX`.
 */
const RANGES_MAX = 32
const BYTES_MAX = 512 * 1024

/** The readiness flags that a peer reported at the start of an anti-entropy pass. */
export type Condition = Pick<Message<"Compared">, "isReady" | "isFilled">

/**
 * One anti-entropy pass with one peer. Compares ranges, then the buckets of differing ranges, then the actors
 * of differing buckets.
 */
interface Pass {
  readonly peer: ReplicaId
  /** Differing ranges that are still to be listed. Undefined until the peer replies to `Compare`. */
  ranges: Array<number> | undefined
  ids: Array<string>
  /** Number of actors to request per `Read`. */
  portion: number
  condition: Condition
  open:
    | { readonly question: Message<"Compare" | "List" | "Read">; tries: number; againAtMs: number }
    | undefined
}

/**
 * Repairs this replica's ranges by comparing digest trees with one peer at a time and fetching the rows that
 * differ. In the background it sends one request per tick. While the replica is starting or taking over
 * ranges, it sends the next request as soon as a reply arrives.
 */
export class AntiEntropy {
  readonly #state: ReplicaState
  readonly #onPassed: () => void
  readonly #compared = new Map<ReplicaId, Condition & { readonly atMs: number }>()
  #pass: Pass | undefined
  #passes = 0
  #nextAtMs = 0

  constructor(state: ReplicaState, onPassed: () => void) {
    this.#state = state
    this.#onPassed = onPassed
  }

  /**
   * Peers with a completed pass. This replica has everything that each of them had at some time in this
   * epoch.
   */
  get compared(): ReadonlyMap<ReplicaId, Condition> {
    return this.#compared
  }

  /** Discards the current pass and the record of completed passes. */
  restart(): void {
    this.#compared.clear()
    this.#pass = undefined
  }

  answered(answer: Message<"Compared" | "Listed" | "Rows">): void {
    const [state, pass] = [this.#state, this.#pass]
    if (pass?.open?.question.token !== answer.token) return
    const { ledger, counts } = state
    if (answer._tag === "Compared") {
      if (answer.epoch !== state.epoch) return
      pass.condition = { isReady: answer.isReady, isFilled: answer.isFilled }
      pass.ranges = answer.ranges.filter((range) => this.#wants(range))
    } else if (answer._tag === "Listed") {
      pass.ranges?.splice(0, answer.ranges)
      pass.ids = answer.actors.flatMap(([id, sum]) =>
        ledger.tree.actors(bucketOf(id)).get(id) === sum ? [] : id,
      )
    } else {
      const news = ledger.join(answer.rows)
      if (news === undefined) return this.#end()
      counts.repaired["anti-entropy"] += news
      const size = answer.rows.reduce((sum, [, row]) => sum + row.length, 0)
      pass.portion =
        size > BYTES_MAX ? Math.ceil(pass.portion / 2) : Math.min(2 * pass.portion, state.limits.rowsMax)
    }
    pass.open = undefined
    if (this.#isUrgent) this.goOn()
  }

  /** Sends the next request or retry, if one is due. */
  goOn(): void {
    const { nowMs, peers, diskError, isLost } = this.#state
    if (diskError !== undefined) return
    const pass = (this.#pass ??= this.#begin())
    if (pass === undefined) return
    const question = pass.open?.question ?? this.#next(pass)
    if (question === undefined) {
      this.#compared.set(pass.peer, { ...pass.condition, atMs: nowMs })
      this.#onPassed()
      return this.#end()
    }
    const open = (pass.open ??= { question, tries: 0, againAtMs: nowMs })
    if (nowMs < open.againAtMs) return
    if (
      open.tries >= (isLost && question._tag === "Read" ? RECOVERY_TRIES : TRIES) ||
      !peers.isPresent(pass.peer)
    )
      return this.#end()
    open.againAtMs = nowMs + AGAIN_MS * 2 ** Math.min(open.tries++, TRIES)
    this.#state.tell(pass.peer, question)
  }

  /**
   * Whether to fetch a range. A starting replica also fetches ranges that it used to own: it may have lost
   * them, and their new owners may still rely on its copy.
   */
  #wants(range: number): boolean {
    const { placement, replica, isReady, isSettled } = this.#state
    if (this.#state.owns(range)) return true
    return (
      !isReady &&
      placement.formerOwners(range).includes(replica) &&
      !placement.ring.route(range).owners.every(isSettled)
    )
  }

  /**
   * Whether a peer still needs a pass. A pass made before the peer was ready does not count towards taking
   * over ranges, so it is repeated.
   */
  #isOpen(peer: ReplicaId): boolean {
    const { peers, nowMs } = this.#state
    const last = this.#compared.get(peer)
    return (
      last === undefined ||
      (!last.isReady && nowMs >= last.atMs + AGAIN_MS && peers.heartbeatOf(peer)?.isReady === true)
    )
  }

  get #isUrgent(): boolean {
    return !this.#state.isReady || !this.#state.isFilled
  }

  #begin(): Pass | undefined {
    const { peers, epoch, nowMs } = this.#state
    const isDue = nowMs >= this.#nextAtMs
    if ((!isDue && !this.#isUrgent) || this.#state.isListening) return undefined
    const all = peers.present.filter((peer) => peers.heartbeatOf(peer)?.roster.epoch === epoch)
    const wanted = isDue ? all : all.filter((peer) => this.#isOpen(peer))
    const peer = wanted[this.#passes % wanted.length]
    const condition = { isReady: false, isFilled: false }
    return peer && { peer, ranges: undefined, ids: [], portion: 8, condition, open: undefined }
  }

  #next(pass: Pass): Message<"Compare" | "List" | "Read"> | undefined {
    const { ledger } = this.#state
    const token = this.#state.nextToken()
    if (pass.ranges === undefined) return { _tag: "Compare", token, digests: [...ledger.tree.ranges()] }
    if (pass.ids.length > 0) {
      const rows = ledger.rows(pass.ids.splice(0, pass.portion))
      return { _tag: "Read", token, versions: rows.map(([id, row]) => [id, row.head]) }
    }
    const ranges = pass.ranges.slice(0, RANGES_MAX)
    if (ranges.length === 0) return undefined
    return { _tag: "List", token, ranges, digests: ranges.flatMap((range) => ledger.tree.buckets(range)) }
  }

  #end(): void {
    this.#pass = undefined
    this.#passes++
    this.#nextAtMs = this.#state.nowMs + PAUSE_MS
    if (this.#isUrgent) this.goOn()
  }
}
