import type { ReplicaId, Vote } from "@lockstep/core"
import { Batch } from "../../client/batch.ts"
import { Parts } from "../../wire/parts.ts"
import type { Run } from "./message.ts"

/** A replica and the id of one of its incarnations. */
export interface Place {
  readonly replica: ReplicaId
  readonly run: Run
}

/** A batch that the client is sending and that awaits a reply. */
export class Sent<Call> extends Batch<Call> {
  againAtMs = 0
  sends = 0
  /** The only incarnation that may execute the batch. Undefined if no replica can have executed it. */
  sentTo: Place | undefined
  /** Numbers of the copies that a replica may have received. */
  readonly copies = new Set<number>()
  /**
   * Whether the caller has retried the batch, which allows executing it again if no replica has recorded it.
   */
  isRetried = false
  /** The reason, if the batch was refused. Other callers in the batch get the same error when they retry. */
  refusal: string | undefined
  /** The fragments received so far of a reply that spans several messages. */
  #answer: { readonly statement: string; readonly parts: Parts } | undefined

  /** Whether this is a command batch on its first attempt, so that a reply is expected soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  get isDecided(): boolean {
    return this.refusal !== undefined
  }

  /**
   * Forgets a copy that will never be executed. Returns true if it was the last copy, so that the batch can
   * go to another replica.
   */
  takeBack(copy: number): boolean {
    if (!this.copies.delete(copy) || this.copies.size > 0) return false
    this.spare()
    return true
  }

  /**
   * Marks the batch as unsent, to be sent at the next opportunity. Call only if no replica has executed it or
   * will.
   */
  spare(): void {
    this.sentTo = undefined
    this.copies.clear()
    this.againAtMs = 0
  }

  /** Adds a reply fragment. Returns the encoded outcomes once all fragments have arrived. */
  wholeOf({ statement, part, parts, bytes }: Vote): Buffer | undefined {
    if (parts <= 1) return Buffer.from(bytes)
    if (this.#answer?.statement !== statement || this.#answer.parts.count !== parts)
      this.#answer = { statement, parts: new Parts(parts) }
    this.#answer.parts.add(part, Buffer.from(bytes))
    return this.#answer.parts.whole()
  }
}
