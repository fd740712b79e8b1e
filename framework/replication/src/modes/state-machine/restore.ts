import { invariant } from "@lockstep/core"
import { type RestoreRules, type SeedCheckpoint } from "../../protocol/restore.ts"
import {
  decodeCheckpointHeader,
  encodeCheckpointHeader,
  type CheckpointHeader,
  rateLimitsCodec,
} from "./checkpoint.ts"
import { SchemaTracker } from "./schema-tracker.ts"
import { decode, encode, optional } from "@lockstep/core/codec"

/**
 * A restored state machine keeps its rows and its clock. The roster, the class versions and the active build
 * begin anew, as in a new group. A child also keeps its parent's roster and rate limits.
 */
export const STATE_MACHINE_RESTORE: RestoreRules = {
  read(header) {
    const { seq: position, root, timeNs } = decodeCheckpointHeader(header)
    return { position, root, timeNs }
  },
  seed(header, { log, roster, definitions }) {
    invariant(log !== undefined, "a state machine must be restored at an entry of its new log")
    return firstCheckpointOf({ timeNs: decodeCheckpointHeader(header).timeNs, roster }, { log, definitions })
  },
  inherit({ timeNs, roster, header }, target) {
    return firstCheckpointOf({ timeNs, roster, rateLimits: decode(inheritedCodec, header) }, target)
  },
}

/** Encodes `Handover.header`. */
export function inheritedHeaderOf(rateLimits: CheckpointHeader["rateLimits"]): Uint8Array {
  return encode(inheritedCodec, rateLimits)
}

const inheritedCodec = optional(rateLimitsCodec)

function firstCheckpointOf(
  kept: Pick<CheckpointHeader, "timeNs" | "roster" | "rateLimits">,
  { log, definitions }: Parameters<NonNullable<RestoreRules["inherit"]>>[1],
): SeedCheckpoint {
  const timeNs = log.timeNs > kept.timeNs ? log.timeNs : kept.timeNs + 1n
  const { stated } = new SchemaTracker(definitions)
  return {
    position: log.seq,
    seal: (root) => encodeCheckpointHeader({ ...log, ...kept, timeNs, ...stated, root }),
  }
}
