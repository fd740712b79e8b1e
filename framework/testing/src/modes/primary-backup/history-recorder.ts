import { digest, type ReplicaId, unlessMalformed } from "@lockstep/core"
import {
  applyDelta,
  decodeRecord,
  type JournalRecord,
  type ReplicaOutput,
  type TermReport,
} from "@lockstep/replication"

/** A journal record, linked to the record that precedes it in its history. */
export interface HistoryNode {
  /** Its `rows` include the results of its deltas. */
  readonly record: JournalRecord
  readonly bytes: Uint8Array
  readonly before: HistoryNode | undefined
}

/** A replica's report of which replica is the primary of a term. */
export interface TermAnnouncement {
  readonly replica: ReplicaId
  readonly report: TermReport
}

/**
 * Records every history (sequence of journal records) that any replica of a primary-backup group has held
 * during a run. The recorder identifies each record by its term and position. That pair is unique, because a
 * term has one primary, and a primary creates only one record for each position.
 */
export class HistoryRecorder {
  /** Descriptions of the inconsistencies found in or between the replicas' histories. */
  readonly disagreements: Array<string> = []
  readonly announcements: Array<TermAnnouncement> = []
  /** The number of rows that primaries have recorded as deltas. */
  deltas = 0
  readonly #nodes = new Map<string, HistoryNode>()
  /** The highest position that each term's primary acknowledged, by term. */
  readonly #acknowledged = new Map<number, number>()
  /** For each replica, the last record in the replica's journal. */
  readonly #last = new Map<ReplicaId, HistoryNode | undefined>()
  /** Maps the digest of a checkpoint's header to the last journal record that the checkpoint covers. */
  readonly #checkpoints = new Map<string, HistoryNode | undefined>()

  /** Resets a replica's history to the contents of its disk. */
  onReplicaStart(
    replica: ReplicaId,
    disk: { readonly header: Uint8Array | undefined; readonly journal: ReadonlyArray<Uint8Array> },
  ): void {
    let last = disk.header && this.#checkpoints.get(digest(disk.header))
    for (const bytes of disk.journal) {
      const { position } = decodeRecord(bytes)
      if (position <= positionOf(last)) continue // covered by the checkpoint
      if (position > positionOf(last) + 1) break
      last = this.#nodeFor(replica, bytes, last)
    }
    this.#last.set(replica, last)
  }

  /**
   * Inspects one output of a replica's protocol. Records the output if it announces a new term, writes to the
   * journal, or persists a checkpoint.
   */
  onOutput(replica: ReplicaId, output: ReplicaOutput): void {
    if (output._tag === "Report" && output.event.event === "term")
      this.announcements.push({ replica, report: output.event })
    if (output._tag === "Journal") this.onJournalWrite(replica, output.from, output.records)
    if (output._tag === "Persist") this.onCheckpoint(replica, output.changes.seq, output.changes.header)
  }

  /** Replaces a replica's history from position `from` onward with `records`. */
  onJournalWrite(replica: ReplicaId, from: number, records: ReadonlyArray<Uint8Array>): void {
    let last = this.#last.get(replica)
    while (last !== undefined && last.record.position >= from) last = last.before
    if (positionOf(last) !== from - 1)
      this.disagreements.push(
        `${replica} wrote a record at position ${from}, leaving a gap: the replica's previous record is at position ${positionOf(last)}`,
      )
    for (const bytes of records) last = this.#nodeFor(replica, bytes, last)
    this.#last.set(replica, last)
  }

  /** Records that a replica took a checkpoint at position `seq` of its history. */
  onCheckpoint(replica: ReplicaId, seq: number, header: Uint8Array): void {
    let last = this.#last.get(replica)
    while (last !== undefined && last.record.position > seq) last = last.before
    if (positionOf(last) !== seq)
      this.disagreements.push(
        `${replica} took a checkpoint at position ${seq}, but the replica's records end at position ${positionOf(last)}`,
      )
    this.#checkpoints.set(digest(header), last)
  }

  /** Records that the primary of `term` has acknowledged everything up to `position`. */
  onAcknowledged(term: number, position: number): void {
    this.#acknowledged.set(term, position)
  }

  /** Returns a replica's current history, oldest record first. */
  historyOf(replica: ReplicaId): ReadonlyArray<HistoryNode> {
    return historyUpTo(this.#last.get(replica))
  }

  /**
   * The last journal record of every recorded history, including histories that were abandoned after a
   * failover.
   */
  get branchTips(): ReadonlyArray<HistoryNode> {
    const continued = new Set([...this.#nodes.values()].map(({ before }) => before))
    return [...this.#nodes.values()].filter((node) => !continued.has(node))
  }

  /**
   * A summary of each term that has journal records, in ascending order of term. A summary holds the first
   * and the last record that the primary created during the term. It also holds the highest position that the
   * primary acknowledged.
   */
  get terms(): ReadonlyArray<{
    readonly term: number
    readonly first: HistoryNode
    readonly last: HistoryNode
    readonly acknowledged: number
  }> {
    const byTerm = Map.groupBy(this.#nodes.values(), ({ record }) => record.term)
    return [...byTerm]
      .toSorted(([a], [b]) => a - b)
      .flatMap(([term, nodes]) => {
        const ordered = nodes.toSorted((a, b) => a.record.position - b.record.position)
        const [first, last] = [ordered[0], ordered.at(-1)]
        return first === undefined || last === undefined
          ? []
          : [{ term, first, last, acknowledged: this.#acknowledged.get(term) ?? 0 }]
      })
  }

  #nodeFor(replica: ReplicaId, bytes: Uint8Array, before: HistoryNode | undefined): HistoryNode {
    const record = decodeRecord(bytes)
    const { term, position } = record
    const id = `${term}/${position}`
    const known = this.#nodes.get(id)
    if (known === undefined) {
      if (before !== undefined && before.record.term > term)
        this.disagreements.push(
          `${replica}: record ${id} is stored after a record from a later term (${before.record.term}), but terms must never decrease`,
        )
      const node = { record: this.#withWholeRows(record, before), bytes, before }
      this.#nodes.set(id, node)
      return node
    }
    if (Buffer.compare(known.bytes, bytes) !== 0)
      this.disagreements.push(`${replica}: record ${id} differs from the same record on other replicas`)
    if (known.before === before) return known
    const [theirs, ours] = [known.before, before].map((node) => recordLabelOf(node))
    this.disagreements.push(
      `${replica}: the record before ${id} is ${ours}, but was ${theirs} when a replica first stored ${id}`,
    )
    return { ...known, before }
  }

  #withWholeRows(record: JournalRecord, before: HistoryNode | undefined): JournalRecord {
    const changed = (record.deltas ?? []).flatMap((row) => {
      this.deltas++
      const bytes = unlessMalformed(() => applyDelta(rowAsOf(before, row.id), row.bytes))
      if (bytes !== undefined) return { type: row.type, key: row.key, id: row.id, bytes }
      this.disagreements.push(
        `the delta of ${row.id} does not fit its row as of record ${recordLabelOf(before)}`,
      )
      return []
    })
    return { ...record, rows: [...changed, ...record.rows] }
  }
}

/** Returns the history that ends at `last`, oldest record first. */
export function historyUpTo(last: HistoryNode | undefined): ReadonlyArray<HistoryNode> {
  const nodes: Array<HistoryNode> = []
  for (let node = last; node !== undefined; node = node.before) nodes.push(node)
  return nodes.toReversed()
}

function rowAsOf(last: HistoryNode | undefined, id: string): Uint8Array | undefined {
  for (let node = last; node !== undefined; node = node.before) {
    const row = node.record.rows.find((one) => one.id === id)
    if (row !== undefined) return row.bytes
  }
  return undefined
}

function positionOf(node: HistoryNode | undefined): number {
  return node?.record.position ?? 0
}

export function recordLabelOf(node: HistoryNode | undefined): string {
  return node === undefined ? "nothing" : `${node.record.term}/${node.record.position}`
}
