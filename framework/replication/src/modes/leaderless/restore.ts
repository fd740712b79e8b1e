import type { Digest } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import type { BucketRows, RestoreRules } from "../../protocol/restore.ts"
import { PlacementRing } from "./placement-ring.ts"
import { LeaderlessCheckpointHeader } from "./record.ts"
import { Row } from "./row.ts"
import type { QuorumRules } from "./rules.ts"

/** A backup holds each actor once, merged from all its copies. A restored replica takes those that it owns. */
export function leaderlessRestoreOf(rules: QuorumRules): RestoreRules {
  return {
    read(header) {
      const { position, root } = decode(LeaderlessCheckpointHeader, header)
      return { position, root: root as Digest } // only compared with a digest
    },
    merge: ([header = new Uint8Array()]) => ({ header, bucket: mergeBucket }),
    seed(_, { replica, roster }) {
      const ring = new PlacementRing(roster.voters, rules)
      const header = { _tag: "Header", position: 1, standing: { roster, isFilled: false } } as const
      return {
        position: header.position,
        keeps: (id) => ring.routeOf(id).owners.includes(replica),
        seal: (root) => encode(LeaderlessCheckpointHeader, { ...header, root }),
      }
    },
  }
}

function mergeBucket(copies: ReadonlyArray<BucketRows>): BucketRows {
  const rows = new Map<string, Uint8Array>()
  for (const copy of copies)
    for (const [id, bytes] of copy) {
      const known = rows.get(id)
      rows.set(id, known === undefined ? bytes : (new Row(known).joined(bytes)?.bytes ?? known))
    }
  return rows
}
