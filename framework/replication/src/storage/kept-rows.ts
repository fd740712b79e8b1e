import { type Digest, Malformed, RecentMap, type SessionId, StateTree } from "@lockstep/core"
import {
  ACTOR_BYTES_MAX,
  type Checkpoint,
  CHECKPOINT_COMMANDS_MAX,
  CHECKPOINT_ROWS,
  type CheckpointChanges,
} from "../protocol/checkpoint.ts"
import type { ReplicaOptions } from "../protocol/mode.ts"
import { actorOf, damagedRow, isActorId, sessionOf } from "./row.ts"
import { Rows } from "./rows.ts"
import { Underway } from "./underway.ts"

/** A group that does nothing takes checkpoints too: what its replicas say in the log must not grow without end. */
const LOG_ENTRIES_MAX = 10_000
/** A checkpoint that is not on the disk after so many ticks is taken again. */
const PATIENCE_TICKS = 40
/** A checkpoint is taken each time that so many records are committed, where the group does not say otherwise. */
const CHECKPOINT_EVERY = 1000

/** Up to where a checkpoint has taken in the journal, and the log. */
export interface Extent {
  readonly position: number
  /** 0 where nothing was read there. */
  readonly log: number
}

/**
 * The rows of a replica that is given what commands came to, or executes them alone; and checkpoints of these rows. What has changed since the last one is in memory, the
 * rest may be on the disk only.
 */
export class KeptRows {
  /** Somebody needs a checkpoint, although none is due. */
  wantsCheckpoint = false
  readonly #options: ReplicaOptions
  readonly #every: number
  readonly #tree = new StateTree()
  readonly #rows = new Rows()
  /** Rows that are as the shelf holds them, and were used last: to read one there takes longer than to execute a command. */
  readonly #shelfRows: RecentMap<string, Uint8Array>
  /** Buckets that the tree has digested since a checkpoint was begun last. */
  #buckets = new Map<number, Digest>()
  #actors = 0
  /** The last checkpoint that was taken, with commands and bytes since then. */
  #taken: Extent = { position: 0, log: 0 }
  #commands = 0
  #bytes = 0
  #logBytes = 0
  #underway: Underway | undefined
  /** The shell was asked for time for it, and has not said that there is some. */
  #hasAsked = false
  /** It is taken, or on its way to the disk. */
  #isBeingKept = false
  /** Checkpoints that are not on the disk, as far as is known: more than one where the disk takes long. */
  #onItsWay: ReadonlyArray<Extent> = []
  /** Ticks since then. */
  #waited = 0
  /** The last one that is on the disk, with the one before that. */
  #shelved = { position: 0, log: 0, before: 0 }

  constructor(options: ReplicaOptions) {
    this.#options = options
    this.#every = options.checkpointEveryBatches ?? CHECKPOINT_EVERY
    this.#shelfRows = new RecentMap(options.actorBytesMax ?? ACTOR_BYTES_MAX, bytesInMemory)
  }

  get actors(): number {
    return this.#actors
  }

  /** Where the last checkpoint stands that is on the disk, and the one before that. */
  get shelved(): Extent & { readonly before: number } {
    return this.#shelved
  }

  /** Begins with the rows of a checkpoint, which digest to this. Yields those that are no actors. Throws Malformed. */
  restore(checkpoint: Checkpoint, root: Digest): ReadonlyMap<SessionId, Uint8Array> {
    const sessions = new Map<SessionId, Uint8Array>()
    for (const [id, bytes] of checkpoint.rows) {
      this.#tree.set(id, bytes)
      if (actorOf(id, bytes) === undefined) sessions.set(sessionOf(id), bytes)
      else {
        this.#actors++
        if (this.#options.shelf === undefined) this.#rows.keep(id, bytes)
      }
    }
    if (this.#tree.root() !== root)
      throw new Malformed("the rows of a checkpoint are not those of its header")
    this.#tree.takeChanges()
    return sessions
  }

  /** The checkpoint that it begins with stands here. */
  startAt(extent: Extent): void {
    this.#taken = extent
    this.#shelved = { ...extent, before: extent.position }
  }

  /** The row, as committed records left it, or all. Throws Malformed where the shelf's is damaged. */
  get(id: string, seen: "committed" | "all" = "committed"): Uint8Array | undefined {
    const known = this.#rows.get(id, seen) ?? this.#shelfRows.get(id)
    if (known !== undefined) return known
    if (this.#options.shelf === undefined || !this.#tree.has(id)) return undefined
    const bytes = this.#options.shelf.read(id)
    if (bytes === undefined || !this.#tree.holds(id, bytes)) throw damagedRow(id)
    this.#shelfRows.set(id, bytes)
    return bytes
  }

  /** The rows of all actors, as committed records left them. */
  *all(): Generator<readonly [id: string, bytes: Uint8Array]> {
    const changed = new Set<string>()
    for (const [id, bytes] of this.#rows.committed()) {
      changed.add(id)
      if (isActorId(id)) yield [id, bytes]
    }
    for (const [id, bytes] of this.#options.shelf?.rows() ?? [])
      if (isActorId(id) && !changed.has(id)) yield [id, bytes]
  }

  /** A record that is not committed has left it like this. */
  show(id: string, bytes: Uint8Array, position: number): void {
    this.#rows.show(id, bytes, position)
  }

  /** Nothing that is not committed can be seen any more. */
  hide(): void {
    this.#rows.hide()
  }

  /** The committed record at this position has left the row of an actor, or of a session, like this. */
  change(id: string, bytes: Uint8Array | undefined, position: number): void {
    const isNew = this.#rows.change(id, bytes, position)
    if (isNew && isActorId(id) && !this.#tree.has(id)) this.#actors++
  }

  /** A record of so many commands, and bytes, was committed. */
  committed(commands: number, bytes: number): void {
    this.#commands += commands
    this.#bytes += bytes
  }

  /** Something was read in the log: it takes room there until a checkpoint has read further. */
  read(bytes: number): void {
    this.#logBytes += bytes
  }

  /** Whether a checkpoint is to be begun, with all that was committed up to here. Without a disk none is taken: everything stays in memory. */
  isDue({ position, log }: Extent): boolean {
    if (this.#options.shelf === undefined || this.#isBeingKept) return false
    return this.wantsCheckpoint || this.#progress(position) >= 1 || log - this.#taken.log >= LOG_ENTRIES_MAX
  }

  /** Begins one of what is committed now. */
  begin(extent: Extent, seal: (root: Digest) => Buffer): void {
    const { position } = extent
    const [rows, buckets, tree] = [this.#rows.take(), this.#buckets, this.#tree]
    this.#buckets = new Map()
    this.#underway = new Underway({ position, rows, buckets, tree, seal })
    this.#taken = extent
    this.#commands = this.#bytes = this.#logBytes = 0
    this.#onItsWay = [...this.#onItsWay, extent]
    this.#isBeingKept = true
    this.wantsCheckpoint = false
    this.#underway.proceed(this.#rowsAtATime)
  }

  /** Takes out the checkpoint that is underway, once it is complete. */
  complete(): CheckpointChanges | undefined {
    const complete = this.#underway?.complete
    if (complete === undefined) return undefined
    this.#underway = undefined
    this.#waited = 0
    return complete
  }

  /** Whether the shell is to be asked for time, which it is once until it says that there is some. */
  asks(): boolean {
    if (this.#underway === undefined || this.#hasAsked) return false
    return (this.#hasAsked = true)
  }

  /** There is time for more of the checkpoint that is underway: it is to be complete before the next one is due. */
  proceed(position: number): void {
    this.#hasAsked = false
    this.#underway?.proceed(this.#rowsAtATime, this.#progress(position))
  }

  /** A checkpoint is on the disk. Yields whether it was not known to be. */
  persisted(position: number): boolean {
    const kept = this.#onItsWay.findLast((taken) => taken.position === position)
    if (kept === undefined) return false
    this.#onItsWay = this.#onItsWay.filter((taken) => taken.position > position)
    if (position === this.#taken.position) {
      this.#underway?.proceed(Number.POSITIVE_INFINITY) // an earlier attempt at the same position is on the disk
      this.#isBeingKept = false
    }
    this.#shelved = { ...kept, before: this.#shelved.position }
    const rows = this.#rows.persisted(position).filter(([id]) => isActorId(id))
    for (const [id, bytes] of inOneBuffer(rows)) this.#shelfRows.set(id, bytes)
    return true
  }

  /** A checkpoint that the disk did not take may reach it with the next one only. */
  tick(): void {
    if (this.#underway !== undefined || !this.#isBeingKept || ++this.#waited < PATIENCE_TICKS) return
    this.#isBeingKept = false
    this.wantsCheckpoint = true
  }

  /** The digests of all that is committed, bucket by bucket. */
  tree(): StateTree {
    this.#underway?.proceed(Number.POSITIVE_INFINITY) // before anything that came later
    for (const { id, bytes } of this.#rows.changed)
      if (bytes === undefined) this.#tree.delete(id)
      else this.#tree.set(id, bytes)
    for (const [bucket, now] of this.#tree.takeChanges()) this.#buckets.set(bucket, now)
    return this.#tree
  }

  /** How far it is to the next checkpoint, since one was begun last: 1 where it is due. */
  #progress(position: number): number {
    const { checkpointEveryBytes = Number.POSITIVE_INFINITY } = this.#options
    return Math.max(
      (position - this.#taken.position) / this.#every,
      this.#commands / CHECKPOINT_COMMANDS_MAX,
      this.#bytes / checkpointEveryBytes,
      this.#logBytes / checkpointEveryBytes,
    )
  }

  get #rowsAtATime(): number {
    return this.#options.checkpointRows ?? CHECKPOINT_ROWS
  }
}

/** A row, and its place in a map, about. */
function bytesInMemory(row: Uint8Array): number {
  return ROW_OVERHEAD_BYTES + row.length
}

const ROW_OVERHEAD_BYTES = 256

/** The same rows, which keep nothing else in memory: they were parts of messages, whose other parts nobody counts. */
function* inOneBuffer(
  rows: ReadonlyArray<readonly [id: string, bytes: Uint8Array]>,
): Generator<readonly [id: string, bytes: Uint8Array]> {
  const buffer = Buffer.allocUnsafeSlow(rows.reduce((size, [, { length }]) => size + length, 0))
  let start = 0
  for (const [id, bytes] of rows) {
    const end = start + bytes.length
    buffer.set(bytes, start)
    yield [id, buffer.subarray(start, end)]
    start = end
  }
}
