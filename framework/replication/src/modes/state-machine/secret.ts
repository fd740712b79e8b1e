import type { Digest } from "@lockstep/core"
import { decode, encode, hexDigest } from "@lockstep/core/codec"
import { takesSecret } from "./earlier/rules.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"
import type { StateMachineReplicaOptions } from "./options.ts"

/** Retry interval, in ticks, for a proposal that has not appeared in the log. */
const RETRY_TICKS = 2

/**
 * The key of a partition's random numbers. It is replicated state that no caller sees: the first proposal in the log
 * sets it for good, and a row carries it through checkpoints, splits and restores.
 */
export class PartitionSecret {
  #value: Digest | undefined
  readonly #options: Pick<StateMachineReplicaOptions, "replica" | "proposedSecret">
  readonly #semantics: () => number
  #ticksUntilRetry = 0

  /** `semantics` returns the version of the execution rules that the log names. */
  constructor(options: StateMachineReplicaOptions, semantics: () => number) {
    this.#options = options
    this.#semantics = semantics
  }

  get value(): Digest | undefined {
    return this.#value
  }

  /**
   * Whether this replica releases nothing until the log has a secret. A new group therefore opens no session and fires
   * no timer before that.
   */
  get isAwaited(): boolean {
    return this.#isMissing && this.#options.proposedSecret !== undefined
  }

  get #isMissing(): boolean {
    return this.#value === undefined && takesSecret(this.#semantics())
  }

  /** The row in a checkpoint, once there is a secret. */
  get row(): Uint8Array | undefined {
    return this.#value && encode(hexDigest, this.#value)
  }

  /** Throws Malformed if the row is damaged. */
  restore(row: Uint8Array | undefined): void {
    this.#value = row && decode(hexDigest, row)
  }

  /** Applies a proposal in the log. Any replica's counts, because every replica learns the secret anyway. */
  read(secret: Digest): void {
    if (this.#isMissing) this.#value = secret
  }

  tick(): void {
    this.#ticksUntilRetry--
  }

  /** Returns the entry that this replica appends now, if any. */
  takeProposal(): Uint8Array | undefined {
    const { replica, proposedSecret: secret } = this.#options
    if (secret === undefined || !this.#isMissing || this.#ticksUntilRetry > 0) return undefined
    this.#ticksUntilRetry = RETRY_TICKS
    return STATE_MACHINE_ENTRIES.encode("Secret", { replica, secret })
  }
}
