import { ROSTER_REPLICAS_MAX } from "@lockstep/core"
import type { Conflicts } from "../../crdt/conflicts.ts"

/** Options of {@link leaderless}: the replication factor, the quorum sizes and the conflict policy. */
export interface LeaderlessOptions {
  /** Replication factor: the number of replicas that store each actor, called its owners. */
  readonly n: number
  /** Read quorum: the number of owners that must reply to a query. */
  readonly r: number
  /** Write quorum: the number of owners that must have a command on disk before it completes. */
  readonly w: number
  /** Policy for concurrent writes: `lastWriteWins()` or `crdt()`. */
  readonly conflicts: Conflicts
  /**
   * Enables sloppy quorums: other replicas substitute for unreachable owners and count towards r and w. This
   * improves availability, but a query may miss an acknowledged write even if r + w > n. Default: false.
   */
  readonly sloppy?: boolean
}

/** Validated leaderless options, with 1 ≤ r ≤ n and 1 ≤ w ≤ n. */
export type QuorumRules = Required<LeaderlessOptions>

/** Validates the options and applies defaults. Throws RangeError if n, r or w is out of range. */
export function quorumRulesOf({ n, r, w, conflicts, sloppy = false }: LeaderlessOptions): QuorumRules {
  if (!Number.isInteger(n) || n < 1 || n > ROSTER_REPLICAS_MAX)
    throw new RangeError(
      `\`n\` must be an integer from 1 to ${ROSTER_REPLICAS_MAX}, but is ${JSON.stringify(n)}.`,
    )
  checkQuorumSize("r", r, n)
  checkQuorumSize("w", w, n)
  if (conflicts?.kind === undefined) throw new TypeError("`conflicts` must be lastWriteWins() or crdt().")
  return { n, r, w, conflicts, sloppy }
}

/** Throws RangeError unless `size` is an integer from 1 to n. */
export function checkQuorumSize(name: "r" | "w", size: number, n: number): void {
  if (Number.isInteger(size) && size >= 1 && size <= n) return
  throw new RangeError(
    `\`${name}\` must be an integer from 1 to \`n\` (${n}), but is ${JSON.stringify(size)}. \`n\` is the number of replicas that store each actor.`,
  )
}

/** Whether every read quorum intersects every write quorum. */
function quorumsOverlap({ n, r, w, sloppy }: QuorumRules): boolean {
  return r + w > n && !sloppy
}

/**
 * Whether read and write quorums overlap and w > n/2. In that case every command sees all previously
 * acknowledged commands, so the order of commands does not depend on clocks.
 */
export function supportsLinearizableReads(rules: QuorumRules): boolean {
  return quorumsOverlap(rules) && rules.w > rules.n / 2
}

/**
 * Returns how many replicas the coordinator reads an actor from before it executes a command: the smaller of
 * r and w.
 *
 * Reading from more than w replicas would reduce availability, because the command's write needs only w.
 * Reading from fewer than min(r, w) is unsafe after a membership change: the read could reach only former
 * owners of the actor that do not know about the change.
 */
export function readQuorumSizeForCommand({ w }: QuorumRules, r: number): number {
  return Math.min(r, w)
}

/**
 * Returns how many of a hash range's former owner replicas must adopt a membership change before the new
 * owners can take over the range. If read and write quorums overlap, the number gives two guarantees. The
 * former owners that adopted the change together hold every acknowledged write. The remaining former owners
 * are too few to form a quorum. If quorums do not overlap, returns 1.
 */
export function formerOwnersNeededForRebalance(rules: QuorumRules): number {
  return quorumsOverlap(rules) ? rules.n - Math.min(rules.r, rules.w) + 1 : 1
}

/** Describes the guarantees of the quorum sizes in plain language, for the mode's `hint`. */
export function describeQuorums(rules: QuorumRules): string {
  const { n, r, w } = rules
  return [
    `Each actor is stored on ${n} of the group's replicas.`,
    `A command waits until ${w} of the actor's replicas have stored the write on disk. Commands therefore work with ${n - w} of those replicas down, and acknowledged writes survive the loss of ${w - 1} of the disks.`,
    `A query reads from ${r} of the actor's replicas, so queries work with ${n - r} of those replicas down.`,
    quorumsOverlap(rules)
      ? `The read and write quorums overlap (${r} + ${w} > ${n}): a query sees every write that was acknowledged before the query began.`
      : (quorumWarningOf(rules) ??
        "With sloppy quorums, a query may miss an acknowledged write, because substitute replicas accept writes while the actor's usual replicas are unreachable."),
    "Read-modify-write commands are not atomic: use stateMachine for compare-and-set.",
  ].join(" ")
}

/** Returns a warning if r + w ≤ n, which allows stale reads and may be unintended. */
export function quorumWarningOf({ n, r, w }: QuorumRules): string | undefined {
  if (r + w > n) return undefined
  return `Read and write quorums might not overlap (r + w = ${r + w} is not above n = ${n}), so a query may miss an acknowledged write. Raise r or w to prevent this.`
}
