import { invariant } from "@lockstep/core"
import type { RestoreRules } from "../../protocol/restore.ts"
import { decodeCheckpointHeader, encodeCheckpointHeader } from "./checkpoint.ts"
import { SchemaTracker } from "./schema-tracker.ts"

/**
 * A restored state machine keeps its rows and its clock. The roster, the class versions and the active build
 * begin anew, as in a new group.
 */
export const STATE_MACHINE_RESTORE: RestoreRules = {
  read(header) {
    const { seq: position, root, timeNs } = decodeCheckpointHeader(header)
    return { position, root, timeNs }
  },
  seed(header, { log, roster, definitions }) {
    invariant(log !== undefined, "a state machine must be restored at an entry of its new log")
    const before = decodeCheckpointHeader(header).timeNs
    const timeNs = log.timeNs > before ? log.timeNs : before + 1n
    const { stated } = new SchemaTracker(definitions)
    return {
      position: log.seq,
      seal: (root) => encodeCheckpointHeader({ ...log, timeNs, roster, ...stated, root }),
    }
  },
}
