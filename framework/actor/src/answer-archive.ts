import {
  ALL_KEYS,
  binaryDigest,
  ByteReader,
  ByteWriter,
  changeTree,
  dropTree,
  findInTree,
  invariant,
  Malformed,
  type PageEntry,
  type PageReader,
  type PageTree,
  type PageWriter,
  readTree,
  scanTree,
  trimTree,
  weightOf,
  writeTree,
} from "@lockstep/core"

// Replicas vote on the bytes of this file. Change them only with `SEMANTICS_VERSION`.

/**
 * The answers that no longer fit into their actor's row, in two trees of its pages. The oldest ones leave the history
 * in one step. Their entries in the index hold only a hash, and are swept out later.
 */
export interface AnswerArchive {
  /** The answers by position. A position is a time, and the number of bytes that were archived before. */
  readonly history: PageTree
  /** The positions by the hash of the idempotency key. */
  readonly index: PageTree
  readonly first: string
  /** The time of the last answer, and the number of bytes up to its end. */
  readonly end: string
  /** The hash at which the sweep continues. */
  readonly swept: string
}

export interface ArchivedAnswer {
  readonly key: string
  readonly atMs: number
  /** The answer's bytes as Latin-1 text. */
  readonly text: string
}

const TreeId = { History: 0, Index: 1 } as const
const HASH_BYTES = 16
/** At this rate, about an eighth of the index is stale. */
const SWEPT_PER_ANSWER = 4
/** Bounds the step in which an archive shrinks to a lower budget. */
const EVICTED_MAX = 4096

export function findArchived(
  { history, index }: AnswerArchive,
  pages: PageReader,
  key: string,
): Buffer | undefined {
  const position = findInTree(index, pages, hashOf(key)).value
  const answer = position && findInTree(history, pages, position).value
  return answer ? Buffer.from(answer, "latin1") : undefined
}

/** Appends at least one answer, oldest first. */
export function withAnswers(
  archive: AnswerArchive | undefined,
  pages: PageWriter,
  answers: ReadonlyArray<ArchivedAnswer>,
): AnswerArchive {
  const sweep = archive && sweepOf(archive, pages, SWEPT_PER_ANSWER * answers.length)
  const positions = new Map(sweep?.stale)
  let [timeMs, offset] = archive === undefined ? [0, 0] : [timeOf(archive.end), offsetOf(archive.end)]
  const entries = answers.map(({ key, atMs, text }): PageEntry => {
    timeMs = Math.max(timeMs, atMs) // the next primary's clock may be behind
    const entry = [positionOf(timeMs, offset), text] as const
    positions.set(hashOf(key), entry[0])
    offset += weightOf(entry) + weightOf([entry[0], ""]) + HASH_BYTES
    return entry
  })
  const history = changeTree(archive?.history ?? TreeId.History, pages, entries)
  const changes = [...positions].toSorted(([a], [b]) => (a < b ? -1 : 1))
  const index = changeTree(archive?.index ?? TreeId.Index, pages, changes)
  const first = archive?.first ?? entries[0]?.[0]
  invariant(history !== undefined && index !== undefined && first !== undefined, "an archive is never empty")
  return { history, index, first, end: positionOf(timeMs, offset), swept: sweep?.next ?? "" }
}

/** Deletes the answers from before this time. */
export function archivedSince(
  archive: AnswerArchive,
  pages: PageWriter,
  timeMs: number,
): AnswerArchive | undefined {
  return oldestMsOf(archive) >= timeMs ? archive : trimmed(archive, pages, positionOf(Math.ceil(timeMs), 0))
}

/** Deletes the oldest answers beyond a budget. */
export function archivedWithin(
  archive: AnswerArchive,
  pages: PageWriter,
  bytesMax: number,
): AnswerArchive | undefined {
  if (bytesIn(archive) <= bytesMax) return archive
  let low = archive.first
  for ([low] of scanTree(archive.history, pages, ALL_KEYS, "forward").take(EVICTED_MAX))
    if (offsetOf(archive.end) - offsetOf(low) <= bytesMax) break
  return trimmed(archive, pages, low)
}

export function dropArchive({ history, index }: AnswerArchive, pages: PageWriter): void {
  for (const tree of [history, index]) dropTree(tree, pages)
}

export function bytesIn({ first, end }: AnswerArchive): number {
  return offsetOf(end) - offsetOf(first)
}

export function oldestMsOf({ first }: AnswerArchive): number {
  return timeOf(first)
}

export function newestMsOf({ end }: AnswerArchive): number {
  return timeOf(end)
}

export function encodeArchive({ history, index, first, end, swept }: AnswerArchive): string {
  const writer = new ByteWriter(128)
  for (const tree of [history, index]) writeTree(writer, tree)
  writer.ascii(first + end + swept)
  return writer.view().toString("base64")
}

/** Throws Malformed. */
export function decodeArchive(text: string): AnswerArchive {
  const reader = new ByteReader(Buffer.from(text, "base64"))
  const [history, index] = [readTree(reader), readTree(reader)]
  if (history === undefined || index === undefined) throw new Malformed("an archive of answers lacks a tree")
  const [first, end] = [reader.ascii(position.length), reader.ascii(position.length)]
  return { history, index, first, end, swept: reader.ascii(reader.remaining) }
}

function trimmed(archive: AnswerArchive, pages: PageWriter, low: string): AnswerArchive | undefined {
  const history = trimTree(archive.history, pages, low)
  const first = history && scanTree(history, pages, ALL_KEYS, "forward").next().value?.[0]
  if (history !== undefined && first !== undefined) return { ...archive, history, first }
  dropTree(archive.index, pages)
  return undefined
}

/** Visits the next entries of the index, and returns the deletions of those whose answers are gone. */
function sweepOf(
  { index, first, swept }: AnswerArchive,
  pages: PageReader,
  count: number,
): { readonly stale: ReadonlyArray<PageEntry>; readonly next: string } {
  const visited = scanTree(index, pages, { ...ALL_KEYS, low: swept }, "forward")
    .take(offsetOf(first) === 0 ? 0 : count + 1)
    .toArray()
  return {
    stale: visited.flatMap(([hash, at]) => (at < first ? [[hash, ""] as const] : [])),
    next: visited[count]?.[0] ?? "",
  }
}

function hashOf(key: string): string {
  return binaryDigest(key).slice(0, HASH_BYTES)
}

const position = Buffer.alloc(12)

function positionOf(timeMs: number, offset: number): string {
  position.writeUIntBE(timeMs, 0, 6)
  position.writeUIntBE(offset, 6, 6)
  return position.toString("latin1")
}

function timeOf(text: string): number {
  return Buffer.from(text, "latin1").readUIntBE(0, 6)
}

function offsetOf(text: string): number {
  return Buffer.from(text, "latin1").readUIntBE(6, 6)
}
