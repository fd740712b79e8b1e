import { OPERATOR_SOURCE, type MessageSigner } from "@lockstep/core"
import {
  append,
  type AppendResult,
  type LogAppender,
  type Connection,
  openLogAppender,
  openLogTail,
  type LogTail,
} from "@lockstep/nats"
import type { HaltReport, ReplicaInput, ReplicationMode } from "@lockstep/replication"
import { findLatestCheckpoint } from "../backup/latest-checkpoint.ts"
import type { HostEvent } from "../reports/host-event.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import type { ClockOffsets } from "../timing/clock-offsets.ts"
import { LogTruncator } from "./log-truncator.ts"

/** Callbacks into the replica that reads the log. */
export interface LogListener {
  /** Returns the position from which the protocol wants to continue reading. */
  readonly from: () => number
  /** Returns the highest position that the replica has executed, also before a restart. */
  readonly executedSeq: () => number
  /** Returns true while the protocol holds entries that it cannot execute yet. */
  readonly isBusy: () => boolean
  readonly onInput: (input: ReplicaInput) => void
  /** Called once the consumer is attached and entries can arrive. */
  readonly onAttached: () => void
  readonly onEvent: (event: HostEvent) => void
}

/**
 * One replica's access to a partition's log. It reads entries, appends reports of the replica's checkpoints
 * (attestations), and truncates the log.
 */
export class ReplicaLogClient {
  readonly #connection: Connection
  readonly #place: ReplicaLocation
  readonly #listener: LogListener
  readonly #clockOffsets: ClockOffsets | undefined
  readonly #truncator: LogTruncator
  readonly #attestations: LogAppender
  #tail: LogTail
  #isAway = false
  /** True while the log rejects the entries in which this replica reports its checkpoints (attestations). */
  #isRefused = false
  #generation = 0
  #isClosed = false

  constructor(
    connection: Connection,
    place: ReplicaLocation,
    options: {
      readonly truncateMarginEntries: number | undefined
      /**
       * Signs the entries that this replica appends. Undefined if the group does not require signed messages.
       */
      readonly signer: MessageSigner | undefined
      /**
       * Offsets that are added to log timestamps, so that tests can move time forward with `advance()`.
       * Undefined unless `develop()` started the replica.
       */
      readonly ahead: ClockOffsets | undefined
    },
    reader: LogListener,
  ) {
    this.#connection = connection
    this.#place = place
    this.#listener = reader
    this.#clockOffsets = options.ahead
    const { partition } = place
    this.#truncator = new LogTruncator(connection, place, options.truncateMarginEntries, (error) => {
      // Ignore failures during shutdown. The replica truncates again after it restarts.
      if (!this.#isClosed) reader.onEvent({ event: "truncation-failed", partition, error })
    })
    this.#attestations = openLogAppender(
      connection,
      { group: place.group, partition, writer: { replica: place.replica }, signer: options.signer },
      (token, result) => this.#handleAppendResult(token, result), // the protocol resends a lost attestation
    )
    this.#tail = this.#openTail()
  }

  /**
   * True while the NATS servers that hold the log are unreachable. The replica can then neither read nor
   * append entries.
   */
  get isAway(): boolean {
    return this.#isAway
  }

  get isReading(): boolean {
    return this.#tail.isReading
  }

  /**
   * Number of log entries that the NATS server has not yet delivered to this replica, as last reported by
   * that server.
   */
  get pending(): number {
    return this.#tail.pending
  }

  append(bytes: Uint8Array): void {
    this.#attestations.append(bytes, this.#generation)
  }

  /** Call it when the protocol is replaced. The acknowledgement of an earlier append proves nothing to the new one. */
  forgetAppends(): void {
    this.#generation++
  }

  /**
   * Appends a waiver to the log, under the operator's identity. A waiver is an entry that lets a new build
   * take over, although too few replicas of the previous build remain to confirm that build's last results.
   * If the waiver does not appear in the log, the protocol sends it again.
   */
  waive(bytes: Uint8Array): void {
    const { group, partition } = this.#place
    void append(this.#connection, { group, partition, writer: OPERATOR_SOURCE }, bytes)
  }

  /**
   * Reports that no replica needs the log entries before position `below`. The log may then be truncated in
   * the background.
   */
  truncateBelow(below: number, isAllowed: () => Promise<boolean>): void {
    void this.#truncator.truncateBelow(below, isAllowed)
  }

  /** Returns the position of the latest checkpoint that peers can serve, or 0 if none is found back to `from`. */
  async locateCheckpoint(mode: ReplicationMode, from: number): Promise<number> {
    const found = await findLatestCheckpoint(this.#connection, this.#place, {
      floorOf: () => from,
      begin: (window) => mode.certificates({ ...window, purpose: "fetch" }),
    }).catch(() => undefined) // the tail reports an unavailable log
    return found?.reader.durable?.seq ?? 0
  }

  /**
   * Restarts reading the log. Pass `complaint` if the copy of the log on the current NATS server is
   * inconsistent. The replica then reports the complaint as an event, and switches to another server if one
   * is available.
   */
  reattach(complaint?: HaltReport): void {
    if (complaint !== undefined) {
      this.#listener.onEvent({ event: "log-suspect", partition: this.#place.partition, ...complaint })
      this.#suspect()
    }
    this.#tail.reattach()
  }

  /**
   * Opens a new reader of the log, through another NATS server if there is one. May also be called after
   * `stopReading()`.
   */
  reopen(): void {
    this.#suspect()
    this.#tail.close()
    this.#tail = this.#openTail(this.#tail.suspects)
  }

  /** Asks for further entries, once the protocol holds none. */
  resume(): void {
    this.#tail.resume()
  }

  stopReading(): void {
    this.#tail.close()
  }

  close(): void {
    this.#isClosed = true
    this.#tail.close()
    this.#attestations.close()
  }

  #suspect(): void {
    this.#connection.switchServer()
    this.#tail.suspect()
  }

  /**
   * Handles the result of appending an attestation (a report of this replica's checkpoint) to the log. Emits
   * the `log-refuses` event when the log starts rejecting these appends. In an idle group, no other append
   * would reveal the problem.
   */
  #handleAppendResult(generation: number, result: AppendResult): void {
    if (result._tag === "Appended" && generation === this.#generation) this.#listener.onInput(result)
    if (result._tag === "Refused" && !this.#isRefused)
      this.#listener.onEvent({
        event: "log-refuses",
        partition: this.#place.partition,
        detail: result.detail,
      })
    if (result._tag !== "Unknown") this.#isRefused = result._tag === "Refused"
  }

  #openTail(suspects: ReadonlyArray<string> = []): LogTail {
    const { group, partition } = this.#place
    const { from, executedSeq, isBusy, onInput, onAttached, onEvent } = this.#listener
    return openLogTail(
      this.#connection,
      { group, partition, from, executedSeq, isBusy, suspects },
      {
        onLogInfo: (log) => onInput({ _tag: "Attached", ...log }),
        onAttached: ({ firstSeq, lastSeq }) => {
          this.#isAway = false
          onEvent({ event: "attached", partition, firstSeq, lastSeq })
          onAttached()
        },
        onUnavailable: (detail) => {
          this.#isAway = true
          onEvent({ event: "log-away", partition, detail })
        },
        onEntries: (read) =>
          onInput({ _tag: "Entries", entries: this.#clockOffsets?.entries(partition, read) ?? read }),
      },
    )
  }
}
