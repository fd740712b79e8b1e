import { invariant } from "@lockstep/core"
import type { CheckpointChanges, ReplicaOutput } from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/**
 * The mean time that a slow writer takes for a checkpoint. An ordinary disk takes about 3 ms. A replica with a journal
 * begins fewer checkpoints if they are slow, so it can bear a longer time.
 */
const WRITE_MS_MEAN = { withJournal: 200, without: 40 }

interface QueuedWrite {
  readonly bytes: number
  /** The value of `SlowWriter.#journalBytes` when the protocol has asked for the write. */
  readonly journalBytes: number
}

/**
 * Delays the checkpoints of one protocol instance, but not its journal. Checks that execution waits for them, by
 * its own count of the bytes that they keep in memory.
 */
export class SlowWriter {
  readonly #schedule: EventSchedule
  readonly #random: Random
  readonly #bytesMax: number
  readonly #queue = new Set<QueuedWrite>()
  #freeAtMs = 0
  #journalBytes = 0

  constructor(schedule: EventSchedule, random: Random, unwrittenBytesMax: number) {
    this.#schedule = schedule
    this.#random = random
    this.#bytesMax = unwrittenBytesMax
  }

  /** Calls `write` after a delay, and after the earlier writes. */
  delay({ rows }: CheckpointChanges, write: () => void): void {
    const bytes = rows.values().reduce((sum, row) => sum + (row?.length ?? 0), 0)
    const [queued, { nowMs }] = [{ bytes, journalBytes: this.#journalBytes }, this.#schedule]
    if (rows.size > 0) this.#queue.add(queued) // a repeated checkpoint has no rows, and holds no memory
    const meanMs = WRITE_MS_MEAN[this.#journalBytes > 0 ? "withJournal" : "without"]
    this.#freeAtMs = Math.max(this.#freeAtMs, nowMs) + this.#random.exponential(meanMs)
    this.#schedule.after(this.#freeAtMs - nowMs, "a slow writer goes on", () => {
      this.#queue.delete(queued)
      write()
    })
  }

  /** Whether so many changes are delayed that the replica must wait. */
  get isBehind(): boolean {
    const [oldest] = this.#queue
    const sinceBytes = this.#journalBytes - (oldest?.journalBytes ?? this.#journalBytes)
    return (this.#journalBytes > 0 ? sinceBytes : this.#queuedBytes) >= this.#bytesMax
  }

  get #queuedBytes(): number {
    return this.#queue.values().reduce((sum, one) => sum + one.bytes, 0)
  }

  /** Checks a step of a replica without a journal, which has executed entries. */
  checkExecution(): void {
    invariant(
      this.#queuedBytes < this.#bytesMax,
      "a replica executes no entry while its checkpoint's writer is behind",
    )
  }

  /** Checks an output of a primary. Its committed and its uncommitted records may each reach the limit. */
  checkOutput(output: ReplicaOutput): void {
    if (output._tag === "Journal") for (const { length } of output.records) this.#journalBytes += length
    const [oldest] = this.#queue
    if (output._tag !== "Execute" || output.execution.kind !== "command" || oldest === undefined) return
    invariant(
      this.#journalBytes - oldest.journalBytes < 3 * this.#bytesMax,
      "a primary starts no command while its checkpoint's writer is behind",
    )
  }
}
