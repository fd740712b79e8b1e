import { decodePeerReport, type ReplicaId } from "@lockstep/core"
import { Backup } from "./backup.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import type { Primary } from "./primary.ts"

/**
 * Returns a string that describes the options which must be equal on all replicas of a group. These options
 * determine how a replica derives the primary and the in-sync set from the log. Replicas exchange and compare
 * the string to detect a mismatch.
 */
export function describeSharedModeOptions({
  replication,
  acknowledgements,
  below,
  leaseMs,
}: PrimaryBackupRules): string {
  const fewer =
    replication === "semi-synchronous" ? `, acknowledgements ${acknowledgements}, below ${below}` : ""
  return `primary-backup, ${replication}${fewer}, leaseMs ${leaseMs}`
}

/**
 * Tracks the peers that run with different primary-backup options than this replica. Each replica uses its
 * own options to derive the primary from the log, so replicas with different options could disagree about the
 * primary. A replica whose options differ from the group's must therefore halt.
 */
export class ModeOptionMismatchTracker {
  readonly #state: ReplicaState
  readonly #others = new Map<ReplicaId, string>()

  constructor(state: ReplicaState) {
    this.#state = state
  }

  /**
   * Compares the mode options in a peer's status report with this replica's options. Returns true if a
   * mismatch with that peer has appeared, changed or ended, so that the caller can inform the peer promptly.
   * Throws `Malformed` if the report is invalid.
   */
  handlePeerReport(from: string, bytes: Uint8Array): boolean {
    const { replica, setting } = decodePeerReport(bytes)
    if (replica !== from) return false
    const before = this.#others.get(replica)
    if (setting === describeSharedModeOptions(this.#state.rules)) this.#others.delete(replica)
    else this.#others.set(replica, setting)
    return this.#others.get(replica) !== before
  }

  /**
   * Returns a message that explains why this replica must halt, or undefined if the replica may continue. The
   * replica must halt if its mode options differ from the options of the primary or of a majority of the
   * voters.
   */
  haltReason(role: Primary | Backup): string | undefined {
    if (this.#others.size === 0) return undefined
    const { terms, rules } = this.#state
    const { voters } = terms.roster
    const others = voters.filter((voter) => this.#others.has(voter))
    const leader =
      role instanceof Backup && role.isFollowingPrimary ? terms.current.primary?.replica : undefined
    if (others.length * 2 <= voters.length && !others.some((other) => other === leader)) return undefined
    const theirs = others.map((other) => `${other} with ${this.#others.get(other) ?? ""}`)
    return `this replica was started with ${describeSharedModeOptions(rules)}, but ${theirs.join("; ")}. Start all replicas of a group with the same mode options`
  }
}
