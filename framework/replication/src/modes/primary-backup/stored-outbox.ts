import { DELETED_ROW, isDeletedRow, OUTBOX_CLASS, usesMessaging } from "@lockstep/actor"
import { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { Checkpoint } from "../../protocol/checkpoint.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { ChangedRow } from "../../storage/changed-row.ts"
import { actorRowIdPrefix } from "../../storage/row.ts"
import type { JournalRecord } from "./record.ts"

const ID_PREFIX = actorRowIdPrefix(OUTBOX_CLASS.type)

/**
 * Keeps a replica's outbox in step with its records. A backup's outbox reflects the committed records, and the
 * primary's reflects all records. A change of role therefore touches only the rows of uncommitted records.
 */
export class StoredOutbox {
  /** Undefined if no class of this build uses messaging. */
  readonly outbox: TransactionalOutbox | undefined
  /** The last record that the outbox reflects. */
  position = 0
  /** The number of committed outbox rows. */
  rowCount = 0
  #isInUse = false

  constructor(options: ReplicaOptions) {
    const { partitions = 1, definitions } = options
    if (usesMessaging(definitions))
      this.outbox = new TransactionalOutbox({ ...options, partitions, quorum: 1 })
  }

  /** Whether the replica has stored an outbox row, committed or not. */
  get isInUse(): boolean {
    return this.#isInUse
  }

  /** Passes a checkpoint's rows through, and loads those of the outbox. Throws Malformed. */
  *restoring(rows: Checkpoint["rows"]): Checkpoint["rows"] {
    for (const row of rows) {
      const [id, bytes] = row
      if (id.startsWith(ID_PREFIX)) {
        this.#isInUse = true
        this.rowCount++
        this.outbox?.load(id.slice(ID_PREFIX.length), bytes)
      }
      yield row
    }
  }

  /** Notes a record that has been added to the history. */
  appended({ rows }: JournalRecord): void {
    const last = rows.at(-1)
    if (last !== undefined && isOutboxRow(last)) this.#isInUse = true
  }

  /** Loads the rows of the next record, unless the outbox reflects it already. Throws Malformed. */
  follow({ position, rows }: JournalRecord): void {
    if (this.outbox === undefined || position <= this.position) return
    this.position = position
    for (const row of rows)
      if (isOutboxRow(row)) this.outbox.load(row.key, isDeletedRow(row.bytes) ? undefined : row.bytes)
  }

  /** Undoes the rows of an uncommitted record. `committedRowOf` returns the committed value of a row. */
  revert(rows: ReadonlyArray<ChangedRow>, committedRowOf: (id: string) => Uint8Array | undefined): void {
    for (const row of rows) if (isOutboxRow(row)) this.outbox?.load(row.key, committedRowOf(row.id))
  }

  /** Returns the rows that the primary has changed. If there are any, they must end the record at `position`. */
  takeRows(position: number): ReadonlyArray<ChangedRow> {
    const changes = this.outbox?.takeChanges() ?? []
    if (changes.length > 0) this.position = position
    return changes.map((change) => ({
      type: OUTBOX_CLASS.type,
      key: change.key,
      id: ID_PREFIX + change.key,
      bytes: change.encode() ?? DELETED_ROW,
    }))
  }
}

export function isOutboxRow({ type }: ChangedRow): boolean {
  return type === OUTBOX_CLASS.type
}
