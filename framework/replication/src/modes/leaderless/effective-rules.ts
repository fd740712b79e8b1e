import type { ModeContract } from "../../protocol/contract.ts"
import { mostCommon } from "../../protocol/replica-contracts.ts"
import type { QuorumRules } from "./rules.ts"

/**
 * Returns the quorum rules that a client uses: those that most replicas publish in their contracts,
 * preferring larger quorums in a tie. Falls back to the client's own rules if none are published. The
 * client's copy of the class can raise r but never lower it.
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
