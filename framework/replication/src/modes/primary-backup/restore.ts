import { invariant, type Roster } from "@lockstep/core"
import type { LogCursorPosition } from "../../protocol/log.ts"
import type { RestoreRules, SeedCheckpoint } from "../../protocol/restore.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import { decodeSnapshot, encodeSnapshot, type Snapshot } from "./snapshot.ts"
import { TermTracker } from "./term-tracker.ts"

/**
 * A restored group and the child of a split begin before their first election, so they wait for no lease. Their rows
 * count as the records of term 0.
 */
export function primaryBackupRestoreOf(rules: PrimaryBackupRules): RestoreRules {
  return {
    read(header) {
      const { position, root, spans } = decodeSnapshot(header)
      return { position, root, term: spans.at(-1)?.term ?? 0 }
    },
    seed(header, { log, roster }) {
      invariant(log !== undefined, "a primary-backup group must be restored at an entry of its new log")
      const { hasOutbox, hasSplit } = decodeSnapshot(header)
      return firstCheckpointOf({ hasOutbox, hasSplit }, { log, roster, rules })
    },
    inherit({ roster }, { log }) {
      return firstCheckpointOf({ hasSplit: true }, { log, roster, rules })
    },
  }
}

function firstCheckpointOf(
  contents: Pick<Snapshot, "hasOutbox" | "hasSplit">,
  start: { readonly log: LogCursorPosition; readonly roster: Roster; readonly rules: PrimaryBackupRules },
): SeedCheckpoint {
  const { log, roster, rules } = start
  const position = log.seq // above the id of every restored session
  const spans = [{ term: 0, last: position }]
  return {
    position,
    seal: (root) =>
      encodeSnapshot({ position, spans, log, root, ...contents }, new TermTracker(rules, roster)),
  }
}
