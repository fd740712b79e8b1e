import type { Entry, Roster } from "@lockstep/core"
import type { DurableCheckpointFinder } from "../../protocol/mode.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import { PRIMARY_BACKUP_ENTRIES } from "./term-entry.ts"
import { isSameIncarnation, TermTracker } from "./term-tracker.ts"

/**
 * Reads the primaries' lease renewals from the log to determine how far the log can be truncated. Ignores a
 * renewal from a primary that had already been replaced when the renewal was appended.
 */
export class LogTruncationTracker implements DurableCheckpointFinder {
  readonly #terms: TermTracker

  constructor(rules: PrimaryBackupRules, roster: Roster) {
    this.#terms = new TermTracker(rules, roster)
  }

  read(entries: ReadonlyArray<Entry>): void {
    for (const entry of entries) {
      const envelope = PRIMARY_BACKUP_ENTRIES.read(entry)
      if (envelope === undefined) continue
      const { term, primary } = this.#terms.current
      // the log may have been truncated past this primary's election
      const isUnknown =
        envelope._tag === "Renewal" &&
        (envelope.term > term ||
          (envelope.term === term && primary !== undefined && !isSameIncarnation(primary, envelope.primary)))
      if (isUnknown) this.#terms.startAt(envelope, entry.timeNs)
      else this.#terms.apply(envelope, entry.source, entry.timeNs)
    }
  }

  get durable(): { readonly seq: number } | undefined {
    const { logBelow } = this.#terms.current
    return logBelow > 0 ? { seq: logBelow } : undefined
  }
}
