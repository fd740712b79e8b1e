import { setTimeout as sleep } from "node:timers/promises"
import type { Partition } from "@lockstep/core"
import type { ReplicaStatus } from "@lockstep/replication"
import type { HostEvent } from "../reports/host-event.ts"
import type { ReplicaJournal } from "../storage/journal.ts"

/** A process verifies its checkpoints at this rate in all, and its journals at the same rate again. */
export const SCRUB_BYTES_PER_SECOND = 1024 * 1024
/** The pause before each pass over a partition's checkpoint or journal. */
export const SCRUB_REST_MS = 30_000
/** While a journal has a damaged segment, the replica asks for a checkpoint at this interval. */
const REPAIR_INTERVAL_MS = 1000

/** The journals of a process take turns, so that only one segment is in memory. */
let turn: Promise<unknown> = Promise.resolve()

interface ScrubbedJournal {
  readonly partition: Partition
  readonly journal: ReplicaJournal
  readonly status: () => ReplicaStatus | undefined
  readonly requestCheckpoint: () => void
  readonly onEvent: (event: HostEvent) => void
}

/**
 * Verifies a journal in the background. A running replica has the records in memory, so it repairs a damaged segment
 * by taking a checkpoint that covers it, and deleting it. A restart would lose all records from the damage on.
 */
export class JournalScrubber {
  readonly #of: ScrubbedJournal
  #dueAtMs = performance.now() + SCRUB_REST_MS

  constructor(of: ScrubbedJournal) {
    this.#of = of
  }

  tick(nowMs: number): void {
    if (nowMs < this.#dueAtMs) return
    const { journal, status, requestCheckpoint } = this.#of
    const { damagedBelow } = journal
    if (damagedBelow === undefined) return this.#beginPass()
    this.#dueAtMs = nowMs + REPAIR_INTERVAL_MS
    if ((status()?.durable ?? 0) + 1 >= damagedBelow) journal.trim(damagedBelow)
    else requestCheckpoint()
  }

  #beginPass(): void {
    this.#dueAtMs = Infinity
    turn = turn.then(() => this.#verify())
  }

  async #verify(): Promise<void> {
    const { journal, partition, onEvent } = this.#of
    for await (const { bytes, damagedFile } of journal.verify()) {
      if (damagedFile !== undefined) {
        const error = `${damagedFile} is damaged. The replica replaces it with a checkpoint. Check the disk`
        onEvent({ event: "journal-failed", partition, error })
        break
      }
      await sleep((1000 * bytes) / SCRUB_BYTES_PER_SECOND, undefined, { ref: false })
    }
    this.#dueAtMs = performance.now() + (journal.damagedBelow === undefined ? SCRUB_REST_MS : 0)
  }
}
