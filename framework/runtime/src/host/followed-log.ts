import { OPERATOR, type Signer } from "@lockstep/core"
import {
  append,
  type AppendResult,
  type Appender,
  type Connection,
  openAppender,
  openTail,
  type Tail,
} from "@lockstep/nats"
import type { HaltReport, ReplicaInput } from "@lockstep/replication"
import type { HostEvent } from "./events.ts"
import type { Place } from "../telemetry/place.ts"
import type { TimeAhead } from "../dev/time-ahead.ts"
import { Truncation } from "../admin/truncation.ts"

/** Callbacks into the replica that reads the log. */
interface Reader {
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
  readonly #place: Place
  readonly #reader: Reader
  readonly #ahead: TimeAhead | undefined
  readonly #truncation: Truncation
  readonly #attestations: Appender
  #tail: Tail
  #isAway = false
  /** True while the log rejects this replica's attestations. */
  #isRefused = false
  #isClosed = false

  constructor(
    connection: Connection,
    place: Place,
    options: {
      readonly truncateMarginEntries: number | undefined
      /** Signs appended entries. Undefined unless the group is signed. */
      readonly signer: Signer | undefined
      /** Clock offsets for `advance()`. Set only by `develop()`. */
      readonly ahead: TimeAhead | undefined
    },
    reader: Reader,
  ) {
    this.#connection = connection
    this.#place = place
    this.#reader = reader
    this.#ahead = options.ahead
    const { partition } = place
    this.#truncation = new Truncation(connection, place, options.truncateMarginEntries, (error) => {
      // Ignore failures during shutdown. The replica truncates again after it restarts.
      if (!this.#isClosed) reader.onEvent({ event: "truncation-failed", partition, error })
    })
    this.#attestations = openAppender(
      connection,
      { group: place.group, partition, writer: { replica: place.replica }, signer: options.signer },
      (_, result) => this.#attested(result), // the protocol resends a lost attestation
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
  truncatable(below: number): void {
    void this.#truncation.behind(below)
  }

  /**
   * Reattaches to the log. With a `complaint` about the current server's copy, switches to another server if
   * there is one.
   */
  reattach(complaint?: HaltReport): void {
    if (complaint !== undefined) {
      this.#reader.onEvent({ event: "log-suspect", partition: this.#place.partition, ...complaint })
      this.#suspect()
    }
    this.#tail.reattach()
  }

  /** Opens a new reader, through another server if there is one. Also works after `stopReading()`. */
  beginAnew(): void {
    this.#suspect()
    this.#tail.close()
    this.#tail = this.#openTail(this.#tail.suspects)
  }

  leave(): void {
    this.#tail.close()
  }

  close(): void {
    this.#isClosed = true
    this.#tail.close()
    this.#attestations.close()
  }

  #suspect(): void {
    this.#connection.leave()
    this.#tail.suspect()
  }

  /**
   * Emits `log-refuses` when the log starts rejecting attestations. In an idle group, this is the first sign
   * that the log rejects appends.
   */
  #attested(result: AppendResult): void {
    if (result._tag === "Refused" && !this.#isRefused)
      this.#reader.onEvent({
        event: "log-refuses",
        partition: this.#place.partition,
        detail: result.detail,
      })
    if (result._tag !== "Unknown") this.#isRefused = result._tag === "Refused"
  }

  #openTail(suspects: ReadonlyArray<string> = []): Tail {
    const { group, partition } = this.#place
    const { from, onInput, onAttached, onEvent } = this.#reader
    return openTail(
      this.#connection,
      { group, partition, from, suspects },
      {
        onFound: (log) => onInput({ _tag: "Attached", ...log }),
        onAttached: ({ firstSeq, lastSeq }) => {
          this.#isAway = false
          onEvent({ event: "attached", partition, firstSeq, lastSeq })
          onAttached()
        },
        onAway: (detail) => {
          this.#isAway = true
          onEvent({ event: "log-away", partition, detail })
        },
        onEntries: (read) =>
          onInput({ _tag: "Entries", entries: this.#ahead?.entries(partition, read) ?? read }),
      },
    )
  }
}
