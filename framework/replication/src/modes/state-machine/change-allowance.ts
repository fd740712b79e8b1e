import { RESIDENT_ACTOR_BYTES_MAX } from "../../protocol/checkpoint.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import type { AppliedEntry } from "./partition-state.ts"
import type { Voter } from "./voter.ts"

/** The allowance before any voter has stated its own. Change it only with `SEMANTICS_VERSION`. */
const CHANGED_BYTES_MIN = 16 * 1024 * 1024
/** A voter repeats a statement that is not in the log after this many ticks. */
const STATEMENT_RETRY_TICKS = 4

/**
 * Limits the size of the actors that calls change between two checkpoints, because they stay in memory until then.
 *
 * A request for an early checkpoint cannot do that, since it lands behind the calls that are already in the log. So the
 * allowance starts small after each checkpoint, and voters raise it through the log, to what the smallest of them can
 * hold. All replicas therefore find it exhausted at the same entry.
 */
export class ChangeAllowance {
  readonly #options: StateMachineReplicaOptions
  readonly #voter: Voter
  readonly #bytesMin: number
  #changedBytes = 0
  /** The smallest allowance that a voter has stated in the log since the last checkpoint. */
  #statedBytes: number | undefined
  /** Whether this replica must state its allowance, or has done so. A checkpoint does not clear `"due"`. */
  #own: "needless" | "due" | "logged" = "needless"
  #retryTicks = 0

  constructor(options: StateMachineReplicaOptions, voter: Voter) {
    this.#options = options
    this.#voter = voter
    this.#bytesMin = options.changedBytesMin ?? CHANGED_BYTES_MIN
  }

  get isExhausted(): boolean {
    return this.#changedBytes >= Math.max(this.#bytesMin, this.#statedBytes ?? 0)
  }

  read({ envelope, changedBytes }: AppliedEntry): void {
    this.#changedBytes += changedBytes
    if (this.#own === "needless" && 2 * this.#changedBytes >= this.#bytesMin) this.#own = "due"
    if (envelope?._tag !== "ChangeAllowance") return
    if (envelope.replica === this.#options.replica) [this.#own, this.#retryTicks] = ["logged", 0]
    if (this.#voter.roster.voters.includes(envelope.replica))
      this.#statedBytes = Math.min(this.#statedBytes ?? Infinity, envelope.bytes)
  }

  /** Forgets the count and all statements when a checkpoint begins, because a replica that starts there knows neither. */
  reset(): void {
    this.#changedBytes = 0
    this.#statedBytes = undefined
    if (this.#own === "logged") this.#own = "needless"
  }

  tick(): void {
    if (this.#retryTicks > 0) this.#retryTicks--
  }

  /** Returns this replica's statement, if it should be appended now. */
  takeStatement(): Uint8Array | undefined {
    if (this.#own !== "due" || this.#retryTicks > 0 || !this.#voter.mayVote) return undefined
    this.#retryTicks = STATEMENT_RETRY_TICKS
    const { replica, actorBytesMax = RESIDENT_ACTOR_BYTES_MAX, actorHeadroom } = this.#options
    const isLowOnMemory = (actorHeadroom?.() ?? Infinity) < Infinity
    const bytes = isLowOnMemory ? 0 : Math.floor(Math.min(actorBytesMax, Number.MAX_SAFE_INTEGER))
    return STATE_MACHINE_ENTRIES.encode("ChangeAllowance", { replica, bytes })
  }
}
