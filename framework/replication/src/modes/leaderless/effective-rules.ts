import type { ModeContract } from "../../protocol/contract.ts"
import { mostCommon } from "../../protocol/replica-contracts.ts"
import type { QuorumRules } from "./rules.ts"

/**
 * Returns the quorum settings (n, r, w) that a client uses. `modes` holds the settings that the replicas have
 * published. `own` holds the settings in the client's version of the actor class.
 *
 * The settings published by the most replicas win, and a tie goes to the larger quorums. The winning `r` is
 * then raised to `own.r` if `own.r` is larger, but never above `n`. If no replica has published settings, the
 * function returns `own`.
 */
export function effectiveQuorumRules(own: QuorumRules, modes: ReadonlyArray<ModeContract>): QuorumRules {
  const stated = modes.flatMap(({ rules: { n, r, w, sloppy } }) =>
    isCount(n) && isCount(r) && isCount(w) ? { n, r, w, sloppy: sloppy === true } : [],
  )
  const { item } = mostCommon(
    stated.toSorted((a, b) => b.r - a.r || b.w - a.w),
    (a, b) => a.n === b.n && a.r === b.r && a.w === b.w && a.sloppy === b.sloppy,
  )
  return item === undefined ? own : { ...own, ...item, r: Math.min(item.n, Math.max(item.r, own.r)) }
}

function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 1
}
