import type { GroupName, Partition } from "@lockstep/core"
import { type Connection, readSize, truncateLog } from "@lockstep/nats"

/** Nobody has said how many entries are to stay: the log is left alone up to this part of its room, */
const ROOM_USED_MIN = 0.5
/** and then this part of what may go stays, so that replicas which are a little behind need not fetch a checkpoint. */
const STAYS = 0.25
/** The room of a log without a bound, which ends where the disk is full. */
const ROOM_BYTES = 1024 ** 3
/** After a failure it is not tried for so long, milliseconds: this user may not be permitted to. */
const PAUSE_MS = 60_000

/** Truncates a log behind checkpoints that f+1 replicas hold: but for a margin where one is given, and else where the log fills up. */
export class Truncation {
  readonly #connection: Connection
  readonly #log: { readonly group: GroupName; readonly partition: Partition }
  readonly #marginEntries: number | undefined
  readonly #onFailed: (error: string) => void
  #pausedUntilMs = 0

  constructor(
    connection: Connection,
    log: { readonly group: GroupName; readonly partition: Partition },
    marginEntries: number | undefined,
    onFailed: (error: string) => void,
  ) {
    this.#connection = connection
    this.#log = log
    this.#marginEntries = marginEntries
    this.#onFailed = onFailed
  }

  /** The log is not needed below this position. */
  async behind(seq: number): Promise<void> {
    try {
      const below =
        this.#marginEntries === undefined ? await this.#whereItFills(seq) : seq - this.#marginEntries
      if (below > 0) await truncateLog(this.#connection, this.#log, below)
    } catch (cause) {
      this.#pausedUntilMs = performance.now() + PAUSE_MS
      // nobody has asked for it: whoever watches the log tells when it is filling up
      if (this.#marginEntries !== undefined)
        this.#onFailed(cause instanceof Error ? cause.message : String(cause))
    }
  }

  async #whereItFills(seq: number): Promise<number> {
    if (performance.now() < this.#pausedUntilMs) return 0
    const { bytes, bytesMax, firstSeq } = await readSize(this.#connection, this.#log)
    const room = Number.isFinite(bytesMax) ? bytesMax : ROOM_BYTES
    return bytes < ROOM_USED_MIN * room || seq <= firstSeq ? 0 : Math.floor(seq - STAYS * (seq - firstSeq))
  }
}
