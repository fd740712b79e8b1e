import { digest, type ReplicaId } from "@lockstep/core"
import { decodeRecord, type JournalRecord, type ReplicaOutput, type TermReport } from "@lockstep/replication"

/** A journal record, linked to the record that precedes it in its history. */
export interface Page {
  readonly record: JournalRecord
  readonly bytes: Uint8Array
  readonly before: Page | undefined
}

/** A replica's report of which replica is the primary of a term. */
export interface Proclamation {
  readonly replica: ReplicaId
  readonly report: TermReport
}

/**
 * Records every history that any replica of a primary-backup group has ever held. A record is identified by
 * its term and position, because one primary creates it exactly once.
 */
export class Chronicle {
  /** Descriptions of the inconsistencies found in or between the replicas' histories. */
  readonly disagreements: Array<string> = []
  readonly proclamations: Array<Proclamation> = []
  readonly #pages = new Map<string, Page>()
  /** The highest position that each term's primary acknowledged, by term. */
  readonly #acknowledged = new Map<number, number>()
  /** The last record of each replica. */
  readonly #last = new Map<ReplicaId, Page | undefined>()
  /** The last record in each checkpoint, by the digest of its header. */
  readonly #checkpoints = new Map<string, Page | undefined>()

  /** Resets a replica's history to the contents of its disk. */
  begins(
    replica: ReplicaId,
    disk: { readonly header: Uint8Array | undefined; readonly journal: ReadonlyArray<Uint8Array> },
  ): void {
    let last = disk.header && this.#checkpoints.get(digest(disk.header))
    for (const bytes of disk.journal) {
      const { position } = decodeRecord(bytes)
      if (position <= positionOf(last)) continue // covered by the checkpoint
      if (position > positionOf(last) + 1) break
      last = this.#page(replica, bytes, last)
    }
    this.#last.set(replica, last)
  }

  /** Records the term report, journal write or checkpoint in a replica's output. */
  hears(replica: ReplicaId, output: ReplicaOutput): void {
    if (output._tag === "Report" && output.event.event === "term")
      this.proclamations.push({ replica, report: output.event })
    if (output._tag === "Journal") this.writes(replica, output.from, output.records)
    if (output._tag === "Persist") this.checkpoint(replica, output.changes.seq, output.changes.header)
  }

  /** Replaces a replica's history from position `from` onward with `records`. */
  writes(replica: ReplicaId, from: number, records: ReadonlyArray<Uint8Array>): void {
    let last = this.#last.get(replica)
    while (last !== undefined && last.record.position >= from) last = last.before
    if (positionOf(last) !== from - 1)
      this.disagreements.push(
        `${replica} wrote at position ${from}, but its history ends at ${positionOf(last)}`,
      )
    for (const bytes of records) last = this.#page(replica, bytes, last)
    this.#last.set(replica, last)
  }

  /** Records that a replica took a checkpoint at position `seq` of its history. */
  checkpoint(replica: ReplicaId, seq: number, header: Uint8Array): void {
    let last = this.#last.get(replica)
    while (last !== undefined && last.record.position > seq) last = last.before
    if (positionOf(last) !== seq)
      this.disagreements.push(
        `${replica} took a checkpoint at position ${seq}, but its history ends at ${positionOf(last)}`,
      )
    this.#checkpoints.set(digest(header), last)
  }

  /** Records that the primary of `term` has acknowledged everything up to `position`. */
  acknowledges(term: number, position: number): void {
    this.#acknowledged.set(term, position)
  }

  /** Returns a replica's current history, oldest record first. */
  historyOf(replica: ReplicaId): ReadonlyArray<Page> {
    return historyUpTo(this.#last.get(replica))
  }

  /** The last record of every history, including abandoned branches. */
  get ends(): ReadonlyArray<Page> {
    const continued = new Set([...this.#pages.values()].map(({ before }) => before))
    return [...this.#pages.values()].filter((page) => !continued.has(page))
  }

  /**
   * For each term, in order: the first and last record that its primary created, and the highest position
   * that it acknowledged.
   */
  get terms(): ReadonlyArray<{
    readonly term: number
    readonly first: Page
    readonly last: Page
    readonly acknowledged: number
  }> {
    const byEpoch = Map.groupBy(this.#pages.values(), ({ record }) => record.term)
    return [...byEpoch]
      .toSorted(([a], [b]) => a - b)
      .flatMap(([term, pages]) => {
        const ordered = pages.toSorted((a, b) => a.record.position - b.record.position)
        const [first, last] = [ordered[0], ordered.at(-1)]
        return first === undefined || last === undefined
          ? []
          : [{ term, first, last, acknowledged: this.#acknowledged.get(term) ?? 0 }]
      })
  }

  #page(replica: ReplicaId, bytes: Uint8Array, before: Page | undefined): Page {
    const record = decodeRecord(bytes)
    const { term, position } = record
    const id = `${term}/${position}`
    const known = this.#pages.get(id)
    if (known === undefined) {
      if (before !== undefined && before.record.term > term)
        this.disagreements.push(
          `${replica}: record ${id} follows a record of the later term ${before.record.term}`,
        )
      const page = { record, bytes, before }
      this.#pages.set(id, page)
      return page
    }
    if (Buffer.compare(known.bytes, bytes) !== 0)
      this.disagreements.push(`${replica}: record ${id} differs from the same record on other replicas`)
    if (known.before === before) return known
    const [theirs, ours] = [known.before, before].map((page) => nameOf(page))
    this.disagreements.push(
      `${replica}: record ${id} follows ${ours}, but in another history it follows ${theirs}`,
    )
    return { record, bytes, before }
  }
}

/** Returns the history that ends at `last`, oldest record first. */
export function historyUpTo(last: Page | undefined): ReadonlyArray<Page> {
  const pages: Array<Page> = []
  for (let page = last; page !== undefined; page = page.before) pages.push(page)
  return pages.toReversed()
}

function positionOf(page: Page | undefined): number {
  return page?.record.position ?? 0
}

export function nameOf(page: Page | undefined): string {
  return page === undefined ? "nothing" : `${page.record.term}/${page.record.position}`
}
