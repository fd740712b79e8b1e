import { ROSTER_NAMES_MAX } from "@lockstep/core"
import type { Conflicts } from "../../crdt/rules.ts"

/** How to make the mode of a class that is read and written by quorums. */
export interface LeaderlessOptions {
  /** On how many of the group's replicas an actor lives: its owners. */
  readonly n: number
  /** How many of them a query asks. */
  readonly r: number
  /** How many of them have a command on their disks before it is answered. */
  readonly w: number
  /** `lastWriteWins()` or `crdt()`. */
  readonly conflicts: Conflicts
  /**
   * A sloppy quorum: other replicas stand in for owners that are away, and count towards r and w. More calls are answered then, and a query may miss an
   * acknowledged write, whatever r and w are. Default: false.
   */
  readonly sloppy?: boolean
}

/** 1 ≤ r ≤ n, and 1 ≤ w ≤ n. */
export type Rules = Required<LeaderlessOptions>

/** Throws RangeError. */
export function rulesOf({ n, r, w, conflicts, sloppy = false }: LeaderlessOptions): Rules {
  if (!Number.isInteger(n) || n < 1 || n > ROSTER_NAMES_MAX)
    throw new RangeError(
      `n is ${JSON.stringify(n)}, and must be a whole number from 1 to ${ROSTER_NAMES_MAX}`,
    )
  checkQuorum("r", r, n)
  checkQuorum("w", w, n)
  if (conflicts?.kind === undefined) throw new TypeError("conflicts must be lastWriteWins() or crdt()")
  return { n, r, w, conflicts, sloppy }
}

/** Throws RangeError. */
export function checkQuorum(name: "r" | "w", size: number, n: number): void {
  if (Number.isInteger(size) && size >= 1 && size <= n) return
  throw new RangeError(
    `${name} is ${JSON.stringify(size)}, and must be a whole number from 1 to n: an actor lives on ${n} replicas, so no more can answer for it`,
  )
}

/** Whether every read quorum has a replica in common with every write quorum. */
export function overlaps({ n, r, w, sloppy }: Rules): boolean {
  return r + w > n && !sloppy
}

/** Whether, beside that, every command sees those that were acknowledged before it: then their order owes nothing to clocks. */
export function isOrdered(rules: Rules): boolean {
  return overlaps(rules) && rules.w > rules.n / 2
}

/** How many owners a command reads before it runs. It never needs more than its write does; fewer might all be former owners that nobody has waited for. */
export function commandReads({ w }: Rules, r: number): number {
  return Math.min(r, w)
}

/** How many former owners must follow a new roster: then one of them has each acknowledged write, and the others are no quorum any more. */
export function formerQuorum(rules: Rules): number {
  return overlaps(rules) ? rules.n - Math.min(rules.r, rules.w) + 1 : 1
}

/** What the numbers mean, in words. */
export function hintOf(rules: Rules): string {
  const { n, r, w } = rules
  return [
    `An actor lives on ${n} of the group's replicas.`,
    `A command waits for the disks of ${w}, so ${n - w} may be away, and what was acknowledged survives the loss of ${w - 1}.`,
    `A query asks ${r}, so ${n - r} may be away.`,
    overlaps(rules)
      ? `These quorums overlap (${r} + ${w} > ${n}): a query sees every write that was acknowledged before it began.`
      : (warningOf(rules) ??
        "They are sloppy quorums: a query may miss an acknowledged write while others stand in for its owners."),
    "A command that reads before it writes is not atomic: use stateMachine for compare-and-set.",
  ].join(" ")
}

/** What whoever chose these numbers may not have meant. */
export function warningOf({ n, r, w }: Rules): string | undefined {
  if (r + w > n) return undefined
  return `These quorums need not overlap (r + w = ${r + w} is not above n = ${n}): a query may miss a write that was acknowledged. Raise r or w if it must not.`
}
