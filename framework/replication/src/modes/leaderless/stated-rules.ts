import type { ModeContract } from "../../protocol/contract.ts"
import { mostCommon } from "../../protocol/stated-contracts.ts"
import type { Rules } from "./rules.ts"

/**
 * The rules that a caller follows: those that most replicas state, the larger quorums in a tie, and its own if
 * none has stated any. A caller's copy of the class may raise r, and never lowers it.
 */
export function statedRules(own: Rules, modes: ReadonlyArray<ModeContract>): Rules {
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
