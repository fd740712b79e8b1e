import type { ReplicaId } from "@lockstep/core"
import type { Message } from "./message.ts"
import type { ReplicaState } from "./replica-state.ts"
import { bucketOf } from "./ring.ts"

/** Between two passes in the background, milliseconds. */
const PAUSE_MS = 2000
/** A question is asked again after so long, half as often each time, and so many times. */
const AGAIN_MS = 200
const TRIES = 4
/** A replica that recovers cannot do without the rows, which may be large and far away. */
const RECOVERY_TRIES = 32
/** Ranges that one question is about. Of large actors fewer are asked for, so that an answer has about so many bytes. */
const RANGES_MAX = 32
const BYTES_MAX = 512 * 1024

/** What a peer said of itself when a comparison began. */
export type Condition = Pick<Message<"Compared">, "isReady" | "isFilled">

/** One comparison with one peer: ranges, then the buckets of those that differ, then their actors. */
interface Pass {
  readonly peer: ReplicaId
  /** Undefined before the peer has said which differ. */
  ranges: Array<number> | undefined
  ids: Array<string>
  /** So many of these are asked for at a time. */
  portion: number
  condition: Condition
  open:
    | { readonly question: Message<"Compare" | "List" | "Read">; tries: number; againAtMs: number }
    | undefined
}

/**
 * Fetches what peers have of this replica's ranges, by comparing digest trees with one after the other. In the background it asks one question in a tick; a
 * replica that begins, or is being filled, asks the next as soon as it has an answer.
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

  /** All that these had, at a time in this epoch, is here. */
  get compared(): ReadonlyMap<ReplicaId, Condition> {
    return this.#compared
  }

  /** Earlier comparisons no longer count. */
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

  /** Asks what is due. */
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

  /** Who begins may have lost what it owned before, too, and the new owners may still count on it for that. */
  #wants(range: number): boolean {
    const { placement, replica, isReady, isSettled } = this.#state
    if (this.#state.owns(range)) return true
    return (
      !isReady &&
      placement.formerOwners(range).includes(replica) &&
      !placement.ring.route(range).owners.every(isSettled)
    )
  }

  /** What a peer had before it was ready fills nobody: it is asked again. */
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
