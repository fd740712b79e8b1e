import type { SessionId } from "@lockstep/core"
import type { Reads } from "../protocol/mode.ts"

/** What a client sends in one message. Its calls have the numbers from `number` on. */
export class Batch<Call> {
  /** Queries have no session, and an opening, which has no calls, asks for one. */
  readonly kind: "opening" | "command" | "query"
  readonly number: number
  readonly session: SessionId
  readonly payload: Buffer
  /** What queries may miss. */
  readonly reads: Reads | undefined
  /** Of the arguments. */
  readonly bytes: number
  /** Who waits for each outcome; undefined once told. */
  calls: Array<Call | undefined>
  deadlineMs: number

  constructor(batch: Sealed<Call>) {
    this.kind = batch.kind
    this.number = batch.number
    this.session = batch.session
    this.payload = batch.payload
    this.reads = batch.reads
    this.bytes = batch.bytes
    this.calls = batch.calls
    this.deadlineMs = batch.deadlineMs
  }

  /** Whether one of its calls has this number. */
  holds(number: number): boolean {
    return number >= this.number && number < this.number + this.calls.length
  }
}

/** A batch that was not sent yet. */
export type Sealed<Call> = Readonly<Omit<Batch<Call>, "holds">>
