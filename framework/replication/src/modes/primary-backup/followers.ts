import type { ReplicaId } from "@lockstep/core"
import type { Departure } from "../../protocol/term.ts"
import type { ReplicaState } from "./replica-state.ts"
import { type Acknowledgement, encodeShip } from "./message.ts"
import type { JournalRecord } from "./record.ts"
import { isSame, type Term } from "./terms.ts"
import { Shipments } from "./shipments.ts"
import type { Life } from "./term-entry.ts"

/** Approximate size limit of one `Ship` message. */
const SHIP_BYTES_MAX = 256 * 1024
/** Limit on unacknowledged records per backup, checked before each message. */
const UNACKNOWLEDGED_MAX = 8192
/** Approximate limit on in-flight bytes per backup. NATS servers disconnect slow consumers. */
const UNDER_WAY_BYTES_MAX = 8 * 1024 * 1024
/** Base timeout after which records that a backup has not confirmed are resent. */
const SHIP_AGAIN_MS = 100
/** Additional resend timeout per in-flight byte: one second for 10 MB. */
const SHIP_AGAIN_MS_PER_BYTE = 1e-4

/** A backup is forgotten after this many `backupTimeoutMs` periods of silence. */
const FORGOTTEN = 10

/** The primary's view of one backup. */
export interface Follower {
  readonly life: Life
  /** The last position of this primary's history that the backup has persisted. */
  acknowledged: number
  /** The last position sent to the backup. */
  sent: number
  /** The last position that the backup reports as received, persisted or not. */
  received: number
  /** The last position and size of each message whose receipt the backup has not confirmed. */
  readonly underWay: Array<{ readonly last: number; readonly bytes: number }>
  bytesUnderWay: number
  /** The last log entry that the backup's persisted checkpoint covers. */
  log: number
  /** Whether the backup has matched its history with this term's primary. */
  isAligned: boolean
  heardAtMs: number
  /**
   * Start of the resend timeout: when the backup last confirmed a receipt, had nothing in flight, or was
   * resent records.
   */
  receivedAtMs: number
  /** Time at which the backup last acknowledged new records, or was fully caught up. */
  progressAtMs: number
  /** The latest reading of the backup's own clock, in milliseconds. Echoed in `Ship` messages. */
  clock: number
  isLeaving: boolean
}

/** Tracks each backup's progress for the primary, and ships records to the backups. */
export class Followers {
  readonly #state: ReplicaState
  readonly #term: number
  readonly #followers = new Map<ReplicaId, Follower>()
  readonly #shipments: Shipments

  constructor(state: ReplicaState, term: number) {
    this.#state = state
    this.#term = term
    this.#shipments = new Shipments(state.options.shipments)
  }

  /** Excludes a local stall from the followers' timeouts. */
  excuse(ms: number): void {
    for (const follower of this.#followers.values()) {
      follower.heardAtMs += ms
      follower.progressAtMs += ms
    }
  }

  get all(): Iterable<Follower> {
    return this.#followers.values()
  }

  /** Returns the follower only if its incarnation matches. */
  get(life: Life): Follower | undefined {
    const follower = this.#followers.get(life.replica)
    return follower?.life.incarnation === life.incarnation ? follower : undefined
  }

  /** Whether any incarnation of the replica is a known follower. */
  isThere(replica: ReplicaId): boolean {
    return this.#followers.has(replica)
  }

  /** Starts tracing the shipment of a new record to the in-sync backups, if its commands are traced. */
  recorded(record: JournalRecord): void {
    if (record.traces.length === 0) return
    const { terms, life } = this.#state
    this.#shipments.recorded(
      record,
      terms.current.inSync.filter((other) => !isSame(other, life)),
    )
  }

  /** Ends the shipment traces of a backup that has left the in-sync set. */
  left(life: Life, why: Departure): void {
    this.#shipments.left(life, why)
  }

  /** Ends all shipment traces when the term ends. */
  end(why: Departure): void {
    this.#shipments.end(why)
  }

  hear(from: ReplicaId, message: Acknowledgement): void {
    const { nowMs } = this.#state
    let follower = this.#followers.get(from)
    if (follower?.life.incarnation !== message.incarnation) {
      const life = { replica: from, incarnation: message.incarnation }
      follower = {
        life,
        acknowledged: 0,
        sent: 0,
        received: 0,
        underWay: [],
        bytesUnderWay: 0,
        log: 0,
        isAligned: false,
        heardAtMs: nowMs,
        receivedAtMs: Number.NEGATIVE_INFINITY,
        progressAtMs: nowMs,
        clock: message.clock,
        isLeaving: false,
      }
      this.#followers.set(from, follower)
      this.#shipments.lives(life)
    }
    follower.heardAtMs = nowMs
    follower.clock = Math.max(follower.clock, message.clock)
    follower.isLeaving ||= message.leaving
    follower.log = Math.max(follower.log, message.log)
    if (message.term !== this.#term) return
    if (!follower.isAligned) {
      follower.isAligned = true
      follower.sent = follower.received = message.received
    }
    if (message.position > follower.acknowledged) {
      follower.acknowledged = message.position
      follower.progressAtMs = nowMs
      this.#shipments.held(follower.life, message.position)
    }
    if (message.received > follower.received) {
      follower.received = message.received
      follower.receivedAtMs = nowMs
      land(follower, message.received)
    }
    follower.sent = Math.max(follower.sent, follower.received)
  }

  /** Sends new records to each backup within the in-flight limits, and resends records that timed out. */
  ship(committed: number, fresh: boolean): void {
    const { nowMs, ledger } = this.#state
    const { last } = ledger.history
    for (const follower of this.#followers.values()) {
      if (follower.acknowledged >= last) follower.progressAtMs = nowMs
      const hasAll = follower.isAligned && follower.received >= follower.sent
      const patienceMs = SHIP_AGAIN_MS + follower.bytesUnderWay * SHIP_AGAIN_MS_PER_BYTE
      const isLate = !hasAll && nowMs - follower.receivedAtMs >= patienceMs
      if (hasAll || isLate) follower.receivedAtMs = nowMs
      if (isLate) {
        follower.sent = follower.received
        land(follower, Number.POSITIVE_INFINITY)
      }
      if (!follower.isAligned) {
        if (isLate) this.#send(follower, [], committed, fresh)
        continue
      }
      while (
        follower.sent < last &&
        follower.sent - follower.acknowledged < UNACKNOWLEDGED_MAX &&
        follower.bytesUnderWay < UNDER_WAY_BYTES_MAX
      ) {
        const records = ledger.history.from(follower.sent + 1, SHIP_BYTES_MAX)
        if (records.length === 0) break // the records are only in a checkpoint
        this.#send(follower, records, committed, fresh)
      }
    }
  }

  /**
   * Sends each backup a heartbeat with the commit position, and forgets backups that have long been silent.
   */
  beat(committed: number, fresh: boolean): void {
    const { nowMs, rules } = this.#state
    for (const follower of this.#followers.values()) {
      if (nowMs - follower.heardAtMs <= FORGOTTEN * rules.backupTimeoutMs)
        this.#send(follower, [], committed, fresh)
      else this.#followers.delete(follower.life.replica)
    }
  }

  /** Announces this primary to the given replicas that have not yet contacted it. */
  announce(replicas: ReadonlyArray<ReplicaId>): void {
    for (const replica of replicas)
      if (replica !== this.#state.options.replica && !this.#followers.has(replica))
        this.#state.say({ _tag: "Tell", to: replica, bytes: this.#ship(undefined, [], 0, false) })
  }

  #send(follower: Follower, records: ReadonlyArray<Buffer>, committed: number, fresh: boolean): void {
    const bytes = this.#ship(follower, records, committed, fresh)
    follower.sent += records.length
    if (records.length > 0) {
      follower.underWay.push({ last: follower.sent, bytes: bytes.length })
      follower.bytesUnderWay += bytes.length
      this.#shipments.sent(follower.life, follower.sent)
    }
    this.#state.say({ _tag: "Tell", to: follower.life.replica, bytes })
  }

  #ship(
    follower: Follower | undefined,
    records: ReadonlyArray<Buffer>,
    committed: number,
    fresh: boolean,
  ): Buffer {
    const { ledger, life } = this.#state
    const { history, checkpointed } = ledger
    const from = (follower?.sent ?? history.last) + 1
    return encodeShip({
      to: follower?.life.incarnation ?? "",
      incarnation: life.incarnation,
      term: this.#term,
      committed,
      fresh,
      echo: follower?.clock ?? -1,
      spans: history.spans,
      first: history.first,
      checkpoint: checkpointed,
      from,
      records,
    })
  }
}

/** Removes the messages up to `position` from the follower's in-flight list. */
function land(follower: Follower, position: number): void {
  const { underWay } = follower
  const left = underWay.findIndex(({ last }) => last > position)
  for (const { bytes } of underWay.splice(0, left < 0 ? underWay.length : left))
    follower.bytesUnderWay -= bytes
}

/**
 * Returns the last position of this primary's history that a backup has persisted. Returns 0 if the backup is
 * unknown or has not matched that history.
 */
export function heldBy(follower: Follower | undefined): number {
  return follower?.isAligned === true ? follower.acknowledged : 0
}

/**
 * Returns the highest position that the primary and at least `acknowledgements` in-sync backups have
 * persisted.
 */
export function acknowledged(
  { inSync, acknowledgements }: Pick<Term, "inSync" | "acknowledgements">,
  held: { readonly here: number; readonly primary: ReplicaId; at(life: Life): number },
): number {
  if (acknowledgements === 0) return held.here
  const others = inSync
    .filter(({ replica }) => replica !== held.primary)
    .map((life) => held.at(life))
    .toSorted((a, b) => b - a)
  return Math.min(held.here, others[acknowledgements - 1] ?? 0)
}
