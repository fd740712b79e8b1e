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

/** Whom the log is read for. */
interface Reader {
  /** Where its protocol wants to read on. */
  readonly from: () => number
  readonly onInput: (input: ReplicaInput) => void
  /** From here on entries come, if there are any. */
  readonly onAttached: () => void
  readonly onEvent: (event: HostEvent) => void
}

/** The log of one partition, as one replica reads it, writes to it, and truncates it. */
export class FollowedLog {
  readonly #connection: Connection
  readonly #place: Place
  readonly #reader: Reader
  readonly #ahead: TimeAhead | undefined
  readonly #truncation: Truncation
  readonly #attestations: Appender
  #tail: Tail
  #isAway = false
  /** It takes nothing of what this replica attests. */
  #isRefused = false
  #isClosed = false

  constructor(
    connection: Connection,
    place: Place,
    options: {
      readonly truncateMarginEntries: number | undefined
      /** Of a signed group. */
      readonly signer: Signer | undefined
      /** Of a group that is developed. */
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
      // where it ends, the next life does it
      if (!this.#isClosed) reader.onEvent({ event: "truncation-failed", partition, error })
    })
    this.#attestations = openAppender(
      connection,
      { group: place.group, partition, writer: { replica: place.replica }, signer: options.signer },
      (_, result) => this.#attested(result), // the protocol says it again when the log does not show it
    )
    this.#tail = this.#openTail()
  }

  /** Nobody can be told anything through it now. */
  get isAway(): boolean {
    return this.#isAway
  }

  get isReading(): boolean {
    return this.#tail.isReading
  }

  /** Entries that are still to come, as its server said last. */
  get pending(): number {
    return this.#tail.pending
  }

  attest(bytes: Uint8Array): void {
    this.#attestations.append(bytes, 0)
  }

  /** In an operator's name. The protocol says it again when the log does not show it. */
  waive(bytes: Uint8Array): void {
    const { group, partition } = this.#place
    void append(this.#connection, { group, partition, writer: OPERATOR }, bytes)
  }

  /** No replica needs it below this position. */
  truncatable(below: number): void {
    void this.#truncation.behind(below)
  }

  /** Through another server, where there is one, if this one's log is complained of. */
  reattach(complaint?: HaltReport): void {
    if (complaint !== undefined) {
      this.#reader.onEvent({ event: "log-suspect", partition: this.#place.partition, ...complaint })
      this.#suspect()
    }
    this.#tail.reattach()
  }

  /** Through another server, where there is one, and also where it was not read any more. */
  beginAnew(): void {
    this.#suspect()
    this.#tail.close()
    this.#tail = this.#openTail(this.#tail.suspects)
  }

  /** Reads no more of it. */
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

  /** Replicas are the first to know that a log takes nothing, where nobody calls. */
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
