import { OPERATOR, type MessageSigner } from "@lockstep/core"
import {
  append,
  type AppendResult,
  type LogAppender,
  type Connection,
  openLogAppender,
  openLogTail,
  type LogTail,
} from "@lockstep/nats"
import type { HaltReport, ReplicaInput } from "@lockstep/replication"
import type { HostEvent } from "./events.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import type { ClockOffsets } from "../dev/clock-offsets.ts"
import { LogTruncator } from "../admin/log-truncator.ts"

/** Callbacks into the replica that reads the log. */
interface LogListener {
  /** Returns the position from which the protocol wants to continue reading. */
  readonly from: () => number
  readonly onInput: (input: ReplicaInput) => void
  /** Called once the consumer is attached and entries can arrive. */
  readonly onAttached: () => void
  readonly onEvent: (event: HostEvent) => void
}

/** One replica's access to a partition's log: reads entries, appends attestations and truncates. */
export class FollowedLog {
  readonly #connection: Connection
  readonly #place: ReplicaLocation
  readonly #listener: LogListener
  readonly #clockOffsets: ClockOffsets | undefined
  readonly #truncator: LogTruncator
  readonly #attestations: LogAppender
  #tail: LogTail
  #isAway = false
  /** True while the log rejects this replica's attestations. */
  #isRefused = false
  #isClosed = false

  constructor(
    connection: Connection,
    place: ReplicaLocation,
    options: {
      readonly truncateMarginEntries: number | undefined
      /** Signs appended entries. Undefined unless the group is signed. */
      readonly signer: MessageSigner | undefined
      /** Clock offsets for `advance()`. Set only by `develop()`. */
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
      (_, result) => this.#handleAttestResult(result), // the protocol resends a lost attestation
    )
    this.#tail = this.#openTail()
  }

  /** True while the log is unreachable, so nothing can be announced through it. */
  get isAway(): boolean {
    return this.#isAway
  }

  get isReading(): boolean {
    return this.#tail.isReading
  }

  /** Number of entries not yet delivered, as last reported by the server. */
  get pending(): number {
    return this.#tail.pending
  }

  attest(bytes: Uint8Array): void {
    this.#attestations.append(bytes, 0)
  }

  /**
   * Appends an entry that abandons the previous build, acting as the operator. The protocol resends it if it
   * does not appear in the log.
   */
  waive(bytes: Uint8Array): void {
    const { group, partition } = this.#place
    void append(this.#connection, { group, partition, writer: OPERATOR }, bytes)
  }

  /** Allows the log to be truncated below this position, which no replica needs. */
  truncateBelow(below: number): void {
    void this.#truncator.truncateBelow(below)
  }

  /**
   * Reattaches to the log. With a `complaint` about the current server's copy, switches to another server if
   * there is one.
   */
  reattach(complaint?: HaltReport): void {
    if (complaint !== undefined) {
      this.#listener.onEvent({ event: "log-suspect", partition: this.#place.partition, ...complaint })
      this.#suspect()
    }
    this.#tail.reattach()
  }

  /** Opens a new reader, through another server if there is one. Also works after `stopReading()`. */
  reopen(): void {
    this.#suspect()
    this.#tail.close()
    this.#tail = this.#openTail(this.#tail.suspects)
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
   * Emits `log-refuses` when the log starts rejecting attestations. In an idle group, this is the first sign
   * that the log rejects appends.
   */
  #handleAttestResult(result: AppendResult): void {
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
    const { from, onInput, onAttached, onEvent } = this.#listener
    return openLogTail(
      this.#connection,
      { group, partition, from, suspects },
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
