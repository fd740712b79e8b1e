import { type Digest, digest, invariant } from "@lockstep/core"
import { PACKET_BYTES_MAX } from "../../outbox/batch.ts"
import { encodeMessagingEntry, type MessagingEntry, type MessagingItem } from "../../outbox/entry.ts"

/** A round takes no further item once it has this size. */
const ROUND_BYTES_MAX = 1024 * 1024

/** A round counts as lost after this long. Doubles with each loss in a row, up to the maximum. */
const LOST_AFTER_MS = 1000
const BACKOFF_MS_MAX = 4000

/** A slow log gets twice its latency, which counts up to this limit. */
const LATENCY_MS_MAX = 10_000
const TIMED_ROUNDS_MAX = 16

interface Round {
  /** The digest of the round's last entry. */
  readonly last: Digest
  readonly sentMs: number
}

/**
 * Appends a voter's items in rounds, usually of one entry. The next round starts when the log has delivered the last,
 * so a slower log gets fewer and larger entries. The bundler repeats nothing: an item's source proposes it again.
 */
export class Bundler {
  #items: Array<{ readonly item: MessagingItem; readonly entry: Buffer }> = []
  #bytes = 0
  /** The rounds that the log has not delivered, oldest first. */
  readonly #rounds: Array<Round> = []
  /** The time at which the last round counts as lost. Undefined once it has arrived. */
  #lostAtMs: number | undefined
  #losses = 0
  #latencyMs = 0

  /** The time that the last round took through the log. */
  get latencyMs(): number {
    return this.#latencyMs
  }

  hasRoom(nowMs: number): boolean {
    return nowMs >= (this.#lostAtMs ?? nowMs) && this.#bytes < ROUND_BYTES_MAX
  }

  add(item: MessagingItem): void {
    const entry = encodeMessagingEntry(item)
    this.#items.push({ item, entry })
    this.#bytes += entry.length
  }

  /** Returns the entries for the added items. Where the log's rules lack bundles, each item is an entry. */
  takeRound(nowMs: number, { hasBundles }: { readonly hasBundles: boolean }): ReadonlyArray<Buffer> {
    if (this.#items.length === 0) return NONE
    invariant(nowMs >= (this.#lostAtMs ?? nowMs), "a voter has one round in flight")
    const entries = hasBundles ? this.#bundles() : this.#items.map(({ entry }) => entry)
    this.#items = []
    this.#bytes = 0
    this.#losses = this.#lostAtMs === undefined ? 0 : this.#losses + 1
    const backoffMs = Math.min(LOST_AFTER_MS * 2 ** this.#losses, BACKOFF_MS_MAX)
    this.#lostAtMs = nowMs + Math.max(backoffMs, 2 * this.#latencyMs)
    if (this.#rounds.push({ last: digest(entries.at(-1) ?? ""), sentMs: nowMs }) > TIMED_ROUNDS_MAX)
      this.#rounds.shift()
    return entries
  }

  /** Notes that the log has delivered an entry of this voter. A late round is timed, but makes no room. */
  observeEntry(entry: MessagingEntry, nowMs: number): void {
    if (this.#rounds.length === 0) return
    const arrived = digest(encodeMessagingEntry(entry))
    const round = this.#rounds.find(({ last }) => last === arrived)
    if (round === undefined) return
    if (arrived === this.#rounds.at(-1)?.last) this.#lostAtMs = undefined
    this.#latencyMs = Math.min(nowMs - round.sentMs, LATENCY_MS_MAX)
    this.#rounds.splice(0, this.#rounds.indexOf(round) + 1)
  }

  #bundles(): ReadonlyArray<Buffer> {
    const bundles: Array<{ readonly items: Array<MessagingItem>; readonly first: Buffer; bytes: number }> = []
    for (const { item, entry } of this.#items) {
      let bundle = bundles.at(-1)
      if (bundle === undefined || bundle.bytes + entry.length > PACKET_BYTES_MAX)
        bundles.push((bundle = { items: [], first: entry, bytes: 0 }))
      bundle.items.push(item)
      bundle.bytes += entry.length
    }
    return bundles.map(({ items, first }) =>
      items.length === 1 ? first : encodeMessagingEntry({ _tag: "Bundle", items }),
    )
  }
}

const NONE: ReadonlyArray<never> = []
