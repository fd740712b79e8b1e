import { createHash, randomBytes } from "node:crypto"
import { closeSync, fsyncSync, openSync, renameSync, rmSync } from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { dirname } from "node:path"
import { Malformed } from "@lockstep/core"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { decodeFrames, encodeFrame, type Offer, type SnapshotRecord } from "@lockstep/runtime"

// An archive is one line with its format, and then frames: for each group a `Group` record and the snapshots of
// its partitions. The last frame holds the SHA-256 of everything before it.

/** The description of one group in an archive. */
export interface ArchivedGroup extends Pick<Offer, "mode" | "shapes" | "partitions"> {
  readonly _tag: "Group"
  readonly group: string
  /** When the group's backup began, in ISO 8601. */
  readonly time: string
  /** The authority of a signed group. */
  readonly authority: string | undefined
  readonly checkpointEveryBatches: number | undefined
  /** Present if the group has an outbox, which only classes with `messaging: true` can load. */
  readonly messaging?: true
}

export type ArchiveRecord = ArchivedGroup | SnapshotRecord

/** What a complete archive holds. */
export interface ArchiveSummary {
  readonly digest: string
  readonly bytes: number
  readonly groups: ReadonlyArray<ArchivedGroup>
}

const MAGIC = "lockstep backup "
const FORMAT = 1
const FIRST_LINE = Buffer.from(`${MAGIC}${FORMAT}\n`)
const WRITE_BYTES = 256 * 1024

/** The signals that interrupt a backup. */
export const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const

/** Writes an archive that only its owner can read. `file` is replaced only by a complete, synced archive. */
export async function writeArchive(file: string, records: AsyncIterable<ArchiveRecord>): Promise<void> {
  const unfinished = `${file}.${randomBytes(4).toString("hex")}.partial`
  const discard = (): void => rmSync(unfinished, { force: true })
  const interrupt = (signal: NodeJS.Signals): void => {
    discard()
    process.kill(process.pid, signal)
  }
  const handle = await open(unfinished, "wx", 0o600).catch((cause: unknown) => {
    const message = `${file} cannot be written: ${errorMessageOf(cause)}`
    throw new Failure("refused", message, "name a file in a folder that exists and that you may write to")
  })
  for (const signal of SIGNALS) process.once(signal, interrupt)
  try {
    for await (const bytes of encodeArchive(records)) await handle.writeFile(bytes)
    await handle.sync()
    renameSync(unfinished, file)
    syncFolder(dirname(file))
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt)
    await handle.close()
    discard()
  }
}

async function* encodeArchive(records: AsyncIterable<ArchiveRecord>): AsyncGenerator<Buffer> {
  const hash = createHash("sha256").update(FIRST_LINE)
  let [frames, size]: [Array<Buffer>, number] = [[FIRST_LINE], 0]
  for await (const record of records) {
    const frame = encodeFrame(record)
    hash.update(frame)
    frames.push(frame)
    size += frame.length
    if (size < WRITE_BYTES) continue
    yield Buffer.concat(frames)
    frames = []
    size = 0
  }
  yield Buffer.concat([...frames, encodeFrame({ _tag: "End", digest: hash.digest("hex") })])
}

function syncFolder(folder: string): void {
  if (process.platform === "win32") return
  const descriptor = openSync(folder, "r")
  try {
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

/** Reads a whole archive and checks its digest. Throws a `Failure` unless it is complete and intact. */
export async function verifyArchive(
  file: string,
  onProgress?: (bytes: number) => void,
): Promise<ArchiveSummary> {
  const groups: Array<ArchivedGroup> = []
  const records = readArchive(file)
  for (let next = await records.next(); ; next = await records.next()) {
    if (next.done === true) return { ...next.value, groups }
    if (next.value?._tag === "Group") groups.push(next.value)
    else if (next.value?._tag === "Bucket") onProgress?.(next.value.bytes?.length ?? 0)
  }
}

/**
 * Yields an archive's records, and returns its digest and size. Throws a `Failure` if the archive is damaged,
 * which may show only after the last record.
 */
export async function* readArchive(
  file: string,
): AsyncGenerator<ArchiveRecord, Omit<ArchiveSummary, "groups">> {
  await using handle = await openArchive(file)
  const hash = createHash("sha256").update(FIRST_LINE)
  let [digest, size]: [unknown, number] = [undefined, FIRST_LINE.length]
  try {
    const input = handle.createReadStream({ start: size, autoClose: false })
    for await (const { value, bytes } of decodeFrames(input)) {
      if (digest !== undefined) throw new Malformed("it continues after its end")
      const record = value as unknown as ArchiveRecord | { readonly _tag: "End"; readonly digest: string } // the digest vouches for it
      size += bytes.length
      if (record?._tag === "End") digest = record.digest
      else {
        hash.update(bytes)
        yield record
      }
    }
    if (digest === undefined) throw new Malformed("it ends too early")
    if (digest !== hash.digest("hex")) throw new Malformed("its contents do not match its digest")
    return { digest: String(digest), bytes: size }
  } catch (cause) {
    throw refusal(
      `${file} is damaged or incomplete: ${errorMessageOf(cause)}.`,
      "copy the archive again, or use another",
    )
  }
}

async function openArchive(file: string): Promise<FileHandle> {
  let handle: FileHandle | undefined
  let start: string
  try {
    handle = await open(file, "r")
    const { buffer, bytesRead } = await handle.read(Buffer.alloc(64), 0, 64, 0)
    start = buffer.toString("latin1", 0, bytesRead)
  } catch (cause) {
    await handle?.close()
    throw refusal(
      `${file} cannot be read: ${errorMessageOf(cause)}.`,
      "name a file that lockstep backup has written",
    )
  }
  if (start.startsWith(FIRST_LINE.toString())) return handle
  await handle.close()
  const format = new RegExp(`^${MAGIC}(\\d+)\n`).exec(start)?.[1]
  throw format === undefined
    ? refusal(
        `${file} is not a Lockstep backup.`,
        "name a file that lockstep backup has written, and decompress it first",
      )
    : refusal(
        `${file} has format ${format}, but this version of Lockstep reads format ${FORMAT}.`,
        "use the version of Lockstep that wrote it",
      )
}

/** Whether `file` begins like an archive of any format. */
export async function looksLikeArchive(file: string): Promise<boolean> {
  await using handle = await open(file, "r")
  const { buffer } = await handle.read(Buffer.alloc(MAGIC.length), 0, MAGIC.length, 0)
  return buffer.toString("latin1") === MAGIC
}

function refusal(message: string, next: string): Failure {
  return new Failure("refused", `${message} Nothing was changed.`, next)
}
