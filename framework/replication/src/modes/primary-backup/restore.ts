import { invariant } from "@lockstep/core"
import type { RestoreRules } from "../../protocol/restore.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import { decodeSnapshot, encodeSnapshot } from "./snapshot.ts"
import { TermTracker } from "./term-tracker.ts"

/** A restored group begins before its first election. The restored rows count as the records of term 0. */
export function primaryBackupRestoreOf(rules: PrimaryBackupRules): RestoreRules {
  return {
    read(header) {
      const { position, root, spans } = decodeSnapshot(header)
      return { position, root, term: spans.at(-1)?.term ?? 0 }
    },
    seed(header, { log, roster }) {
      invariant(log !== undefined, "a primary-backup group must be restored at an entry of its new log")
      const position = log.seq // above the id of every restored session
      const spans = [{ term: 0, last: position }]
      const { hasOutbox } = decodeSnapshot(header)
      return {
        position,
        seal: (root) =>
          encodeSnapshot({ position, spans, log, root, hasOutbox }, new TermTracker(rules, roster)),
      }
    },
  }
}
