import type { ReplicaId } from "@lockstep/core"
import type { InSyncRemovalReason } from "../../protocol/term.ts"
import type { ReplicaState } from "./replica-state.ts"
import { type Acknowledgement, encodeReplicateRecordsMessage } from "./message.ts"
import type { JournalRecord } from "./record.ts"
import { isSameIncarnation, type TermState } from "./term-tracker.ts"
import { RecordReplicationTracer } from "./record-replication-tracer.ts"
import type { Incarnation } from "./term-entry.ts"

/** Approximate size limit of one message (`Ship`) that carries records from the primary to a backup. */
const SHIP_BYTES_MAX = 256 * 1024
/** Limit on unacknowledged records per backup, checked before each message. */
const UNACKNOWLEDGED_MAX = 8192
/** Approximate limit on in-flight bytes per backup. NATS servers disconnect slow consumers. */
const IN_FLIGHT_BYTES_MAX = 8 * 1024 * 1024
/** Base timeout after which records that a backup has not confirmed are resent. */
const RESEND_MS = 100
/** Additional resend timeout per in-flight byte: one second for 10 MB. */
const RESEND_MS_PER_BYTE = 1e-4

/** A backup is forgotten after this many `backupTimeoutMs` periods of silence. */
const TIMEOUTS_BEFORE_FORGET = 10

/** The primary's view of one backup. */
interface BackupProgress {
  readonly identity: Incarnation
  /**
   * The position of the last record that the backup has confirmed as persisted. Only records that match the
   * current primary's records count.
   */
  acknowledgedPosition: number
  /** The last position sent to the backup. */
  sent: number
  /** The last position that the backup reports as received, persisted or not. */
  received: number
  /**
   * The messages that the primary has sent and that the backup has not yet confirmed receiving. `last` is the
   * position of the last record in a message, and `bytes` is the size of the message.
   */
  readonly inFlight: Array<{ readonly last: number; readonly bytes: number }>
  inFlightBytes: number
  /** The last log entry that the backup's persisted checkpoint covers. */
  log: number
  /**
   * Whether the backup has compared its records with those of the current primary, and has discarded any that
   * differ.
   */
  isAligned: boolean
  lastMessageAtMs: number
  /**
   * The time from which the resend timeout is measured. It is reset when the backup confirms receiving
   * records, when no records are in flight to the backup, and when the primary resends records.
   */
  receivedAtMs: number
  /** Time at which the backup last acknowledged new records, or was fully caught up. */
  progressAtMs: number
  /**
   * The latest reading of the backup's clock, in milliseconds, as reported by the backup. The primary echoes
   * this value in each message. The backup uses the echo to compute the maximum age of the message on its own
   * clock.
   */
  clock: number
  isLeaving: boolean
}

/** Tracks each backup's progress for the primary, and ships records to the backups. */
export class BackupProgressTracker {
  readonly #state: ReplicaState
  readonly #term: number
  readonly #followers = new Map<ReplicaId, BackupProgress>()
  readonly #shipments: RecordReplicationTracer

  constructor(state: ReplicaState, term: number) {
    this.#state = state
    this.#term = term
    this.#shipments = new RecordReplicationTracer(state.options.shipments)
  }

  /**
   * Extends every backup's timeouts by `ms`, the time for which the primary's own process was paused or busy.
   */
  excludeStall(ms: number): void {
    for (const follower of this.#followers.values()) {
      follower.lastMessageAtMs += ms
      follower.progressAtMs += ms
    }
  }

  get all(): Iterable<BackupProgress> {
    return this.#followers.values()
  }

  /**
   * Returns the primary's state for the given backup. Returns undefined if the backup is unknown, or if the
   * state belongs to a different incarnation of that replica.
   */
  get(identity: Incarnation): BackupProgress | undefined {
    const follower = this.#followers.get(identity.replica)
    return follower?.identity.incarnation === identity.incarnation ? follower : undefined
  }

  /** Whether any incarnation of the replica is a known follower. */
  has(replica: ReplicaId): boolean {
    return this.#followers.has(replica)
  }

  /**
   * Starts tracing the replication of a new record to the in-sync backups, if the record's commands have
   * tracing enabled.
   */
  recorded(record: JournalRecord): void {
    if (record.traces.length === 0) return
    const { terms, identity } = this.#state
    this.#shipments.recorded(
      record,
      terms.current.inSync.filter((other) => !isSameIncarnation(other, identity)),
    )
  }

  /** Ends the open tracing spans for replication to a backup that has left the in-sync set. */
  left(identity: Incarnation, why: InSyncRemovalReason): void {
    this.#shipments.left(identity, why)
  }

  /** Ends the open tracing spans for replication to all backups. Called when the primary's term ends. */
  end(why: InSyncRemovalReason): void {
    this.#shipments.end(why)
  }

  handleAcknowledgement(from: ReplicaId, message: Acknowledgement): void {
    const { nowMs } = this.#state
    let follower = this.#followers.get(from)
    if (follower?.identity.incarnation !== message.incarnation) {
      const identity = { replica: from, incarnation: message.incarnation }
      follower = {
        identity,
        acknowledgedPosition: 0,
        sent: 0,
        received: 0,
        inFlight: [],
        inFlightBytes: 0,
        log: 0,
        isAligned: false,
        lastMessageAtMs: nowMs,
        receivedAtMs: Number.NEGATIVE_INFINITY,
        progressAtMs: nowMs,
        clock: message.clock,
        isLeaving: false,
      }
      this.#followers.set(from, follower)
      this.#shipments.observeIncarnation(identity)
    }
    follower.lastMessageAtMs = nowMs
    follower.clock = Math.max(follower.clock, message.clock)
    follower.isLeaving ||= message.leaving
    follower.log = Math.max(follower.log, message.log)
    if (message.term !== this.#term) return
    if (!follower.isAligned) {
      follower.isAligned = true
      follower.sent = follower.received = message.received
    }
    if (message.position > follower.acknowledgedPosition) {
      follower.acknowledgedPosition = message.position
      follower.progressAtMs = nowMs
      this.#shipments.held(follower.identity, message.position)
    }
    if (message.received > follower.received) {
      follower.received = message.received
      follower.receivedAtMs = nowMs
      releaseInFlight(follower, message.received)
    }
    follower.sent = Math.max(follower.sent, follower.received)
  }

  /** Sends new records to each backup within the in-flight limits, and resends records that timed out. */
  ship(committed: number, fresh: boolean): void {
    const { nowMs, store } = this.#state
    const { last } = store.history
    for (const follower of this.#followers.values()) {
      if (follower.acknowledgedPosition >= last) follower.progressAtMs = nowMs
      const hasAll = follower.isAligned && follower.received >= follower.sent
      const timeoutMs = RESEND_MS + follower.inFlightBytes * RESEND_MS_PER_BYTE
      const isLate = !hasAll && nowMs - follower.receivedAtMs >= timeoutMs
      if (hasAll || isLate) follower.receivedAtMs = nowMs
      if (isLate) {
        follower.sent = follower.received
        releaseInFlight(follower, Number.POSITIVE_INFINITY)
      }
      if (!follower.isAligned) {
        if (isLate) this.#send(follower, [], committed, fresh)
        continue
      }
      while (
        follower.sent < last &&
        follower.sent - follower.acknowledgedPosition < UNACKNOWLEDGED_MAX &&
        follower.inFlightBytes < IN_FLIGHT_BYTES_MAX
      ) {
        const records = store.history.from(follower.sent + 1, SHIP_BYTES_MAX)
        if (records.length === 0) break // the records are only in a checkpoint
        this.#send(follower, records, committed, fresh)
      }
    }
  }

  /**
   * Sends each backup a heartbeat with the commit position, and forgets backups that have long been silent.
   */
  sendHeartbeats(committed: number, fresh: boolean): void {
    const { nowMs, rules } = this.#state
    for (const follower of this.#followers.values()) {
      if (nowMs - follower.lastMessageAtMs <= TIMEOUTS_BEFORE_FORGET * rules.backupTimeoutMs)
        this.#send(follower, [], committed, fresh)
      else this.#followers.delete(follower.identity.replica)
    }
  }

  /**
   * Sends a heartbeat to each of the given replicas that has not yet contacted this primary, so that the
   * replica learns about the primary.
   */
  announce(replicas: ReadonlyArray<ReplicaId>): void {
    for (const replica of replicas)
      if (replica !== this.#state.options.replica && !this.#followers.has(replica))
        this.#state.emit({
          _tag: "SendToPeer",
          to: replica,
          bytes: this.#encodeReplicateRecordsMessage(undefined, [], 0, false),
        })
  }

  #send(follower: BackupProgress, records: ReadonlyArray<Buffer>, committed: number, fresh: boolean): void {
    const bytes = this.#encodeReplicateRecordsMessage(follower, records, committed, fresh)
    follower.sent += records.length
    if (records.length > 0) {
      follower.inFlight.push({ last: follower.sent, bytes: bytes.length })
      follower.inFlightBytes += bytes.length
      this.#shipments.sent(follower.identity, follower.sent)
    }
    this.#state.emit({ _tag: "SendToPeer", to: follower.identity.replica, bytes })
  }

  #encodeReplicateRecordsMessage(
    follower: BackupProgress | undefined,
    records: ReadonlyArray<Buffer>,
    committed: number,
    fresh: boolean,
  ): Buffer {
    const { store, identity } = this.#state
    const { history, checkpointed } = store
    const from = (follower?.sent ?? history.last) + 1
    return encodeReplicateRecordsMessage({
      to: follower?.identity.incarnation ?? "",
      incarnation: identity.incarnation,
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
function releaseInFlight(follower: BackupProgress, position: number): void {
  const { inFlight } = follower
  const left = inFlight.findIndex(({ last }) => last > position)
  for (const { bytes } of inFlight.splice(0, left < 0 ? inFlight.length : left))
    follower.inFlightBytes -= bytes
}

/**
 * Returns the position of the last record from this primary that a backup has persisted. Returns 0 if the
 * backup is unknown, or has not yet reconciled its records with the primary's.
 */
export function durablePositionOf(follower: BackupProgress | undefined): number {
  return follower?.isAligned === true ? follower.acknowledgedPosition : 0
}

/**
 * Returns the highest position that the primary and at least `acknowledgements` in-sync backups have
 * persisted.
 */
export function acknowledgedPosition(
  { inSync, acknowledgements }: Pick<TermState, "inSync" | "acknowledgements">,
  held: { readonly here: number; readonly primary: ReplicaId; at(identity: Incarnation): number },
): number {
  if (acknowledgements === 0) return held.here
  const others = inSync
    .filter(({ replica }) => replica !== held.primary)
    .map((identity) => held.at(identity))
    .toSorted((a, b) => b - a)
  return Math.min(held.here, others[acknowledgements - 1] ?? 0)
}
