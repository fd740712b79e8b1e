import { Malformed } from "@lockstep/core"
import type { Moves } from "../../protocol/mode.ts"
import { decode } from "../../wire/codec.ts"
import { Message } from "./message.ts"
import type { Rules } from "./rules.ts"

/**
 * Returns how many replicas may be unreachable during a rebalance, and how to read its progress from their
 * heartbeats.
 */
export function movesOf({ n, r, w }: Rules): Moves {
  return {
    silentMax: n - w,
    // All ranges of a removed replica move, and each must be fetched from more former owners than this.
    silentWithRemovedMax: n - Math.min(r, w),
    reportIn(bytes) {
      try {
        const message = decode(Message, bytes)
        return message._tag === "Heartbeat" ? message : undefined
      } catch (cause) {
        if (cause instanceof Malformed) return undefined
        throw cause
      }
    },
  }
}
