import type { SessionId } from "@lockstep/core"
import type { Reads } from "../protocol/mode.ts"

/** The calls that a client sends in one message. They are numbered consecutively from `number`. */
export class ClientBatch<Call> {
  /**
   * The type of the batch. An `"opening"` batch has no calls and asks the replicas to open a session. A
   * `"command"` batch holds commands and belongs to a session. A `"query"` batch holds queries and needs no
   * session.
   */
  readonly kind: "opening" | "command" | "query"
  readonly number: number
  readonly session: SessionId
  readonly payload: Buffer
  /** Read consistency of a query batch; undefined for other kinds. */
  readonly reads: Reads | undefined
  /** Total size of the calls' arguments. */
  readonly bytes: number
  /**
   * The pending call for each command, by index in the batch. An element is undefined once its caller has
   * received a result or an error.
   */
  calls: Array<Call | undefined>
  deadlineMs: number

  constructor(batch: EncodedClientBatch<Call>) {
    this.kind = batch.kind
    this.number = batch.number
    this.session = batch.session
    this.payload = batch.payload
    this.reads = batch.reads
    this.bytes = batch.bytes
    this.calls = batch.calls
    this.deadlineMs = batch.deadlineMs
  }

  /** Whether the batch contains the call with this number. */
  holds(number: number): boolean {
    return number >= this.number && number < this.number + this.calls.length
  }
}

/** A batch that is encoded and numbered, but not yet sent. */
export type EncodedClientBatch<Call> = Readonly<Omit<ClientBatch<Call>, "holds">>
