import type { ReplicaId, Vote } from "@lockstep/core"
import { Batch } from "../../client/batch.ts"
import { Parts } from "../../wire/parts.ts"
import type { Run } from "./message.ts"

/** A replica in one run of its process. */
export interface Place {
  readonly replica: ReplicaId
  readonly run: Run
}

/** A batch that is not answered. */
export class Sent<Call> extends Batch<Call> {
  againAtMs = 0
  sends = 0
  /** The only one that may execute it; undefined: nobody can have. */
  sentTo: Place | undefined
  /** The copies of it that somebody may have received. */
  readonly copies = new Set<number>()
  /** The caller has asked for it again: it is to be executed, if nobody has recorded it. */
  isRetried = false
  /** Why it was refused. Its other callers are told the same when they retry. */
  refusal: string | undefined
  /** What is here of an answer that comes in several messages. */
  #answer: { readonly statement: string; readonly parts: Parts } | undefined

  /** Whether it is a command that was sent once, not long ago: its answer is to come soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  get isDecided(): boolean {
    return this.refusal !== undefined
  }

  /** A copy of it reached nobody who would execute it. Yields whether none did: then it can be sent to another replica. */
  takeBack(copy: number): boolean {
    if (!this.copies.delete(copy) || this.copies.size > 0) return false
    this.spare()
    return true
  }

  /** Nobody has executed it, or will: it is sent anew at the next opportunity. */
  spare(): void {
    this.sentTo = undefined
    this.copies.clear()
    this.againAtMs = 0
  }

  /** The outcomes, once all their parts are here. */
  wholeOf({ statement, part, parts, bytes }: Vote): Buffer | undefined {
    if (parts <= 1) return Buffer.from(bytes)
    if (this.#answer?.statement !== statement || this.#answer.parts.count !== parts)
      this.#answer = { statement, parts: new Parts(parts) }
    this.#answer.parts.add(part, Buffer.from(bytes))
    return this.#answer.parts.whole()
  }
}
