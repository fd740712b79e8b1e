import { Malformed } from "@lockstep/core"
import { decode } from "@lockstep/core/codec"
import type { RebalanceRules } from "../../protocol/mode.ts"
import { LeaderlessPeerMessage } from "./message.ts"
import type { QuorumRules } from "./rules.ts"

/**
 * Returns the rules for rebalancing data after a roster change: how many replicas may be unreachable, and a
 * function that reads a replica's rebalancing progress from its heartbeat.
 */
export function rebalancingRulesOf({ n, r, w }: QuorumRules): RebalanceRules {
  return {
    silentMax: n - w,
    // All ranges of a removed replica move, and each must be fetched from more former owners than this.
    silentWithRemovedMax: n - Math.min(r, w),
    reportIn(bytes) {
      try {
        const message = decode(LeaderlessPeerMessage, bytes)
        return message._tag === "Heartbeat" ? message : undefined
      } catch (cause) {
        if (cause instanceof Malformed) return undefined
        throw cause
      }
    },
  }
}
