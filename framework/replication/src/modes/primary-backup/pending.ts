import type { Vote } from "@lockstep/core"
import { Batch } from "../../client/batch.ts"
import { Parts } from "../../wire/parts.ts"
import type { Reply } from "./request.ts"

/** A batch, or the opening of a session, that is not answered. */
export class Pending<Call> extends Batch<Call> {
  againAtMs = 0
  sends = 0
  /** The primary was told that nobody waits any longer than until then. */
  withdrawnMs: number | undefined
  /** The term whose primary may have executed it; undefined: nobody can have. */
  sentIn: number | undefined
  /** The caller has asked for it again: an earlier attempt may have executed it, whatever becomes of this one. */
  isRetried = false
  /** Tokens of copies that were sent to be executed, and that somebody may have received. */
  readonly copies = new Set<number>()
  /** What is here of an answer that comes in several messages. */
  #answer: { readonly statement: string; readonly parts: Parts } | undefined

  /** Whether it is a command that was sent once, not long ago: its answer is to come soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  /** Whether a primary may have executed it. */
  get mayBeExecuted(): boolean {
    return this.kind === "command" && (this.isRetried || this.sentIn !== undefined)
  }

  /** Whether it was sent once, to the primary of this term, and to nobody else: of more copies, one may have been executed, and then forgotten. */
  isOnlyIn(term: number): boolean {
    return this.copies.size === 1 && !this.isRetried && this.sentIn === term
  }

  /** Whether an answer of this term is that of an attempt which another one has taken the place of: the group may have lost what it says. */
  isOutdated(term: number): boolean {
    return this.sentIn !== undefined && term < this.sentIn
  }

  /** It is to be executed, by whoever is the primary now, if that has not recorded it. */
  renew(): void {
    this.isRetried = true
    this.sentIn = undefined
    this.copies.clear()
    this.sends = 0
  }

  /** A copy of it reached nobody who would execute it. Yields whether none did. */
  takeBack(copy: number | undefined): boolean {
    if (copy === undefined || !this.copies.delete(copy) || this.copies.size > 0) return false
    this.sentIn = undefined
    return true
  }

  /** A replica says that it has not executed it, and never will. Yields whether it can be sent anew at once, because somebody else is the primary. */
  spared({ term, copy, untouched }: Reply & { readonly _tag: "Elsewhere" }): boolean {
    const isLater = this.sentIn !== undefined && this.sentIn < term
    const isMeant = copy !== undefined && this.copies.has(copy)
    if (!untouched || !isLater || !isMeant) return this.takeBack(copy) && isLater
    this.copies.clear()
    this.sentIn = undefined
    return true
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
