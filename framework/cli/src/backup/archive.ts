import { createHash, randomBytes } from "node:crypto"
import { closeSync, fsyncSync, openSync, renameSync, rmSync } from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { Malformed } from "@lockstep/core"
import { errorMessageOf, Failure, formatBytes } from "@lockstep/operator/text"
import { decodeFrames, encodeFrame, type Offer, type SnapshotRecord } from "@lockstep/runtime"
import { SIGNALS } from "../deployment/interruption.ts"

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
  /** Present if the group places actors by the tags of their keys. */
  readonly tags?: true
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
const READ_BYTES = 64 * 1024
const WRITE_BYTES = 256 * 1024

/** Writes an archive that only its owner can read. `file` is replaced only by a complete, synced archive. */
export function writeArchive(file: string, records: AsyncIterable<ArchiveRecord>): Promise<void> {
  return writeWholeFile(file, (handle) => sendArchive(records, (bytes) => handle.writeFile(bytes)))
}

/** The file appears only when it is complete, and only its owner can read it. */
export async function writeWholeFile(
  file: string,
  write: (handle: FileHandle, path: string) => Promise<unknown>,
): Promise<void> {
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
    await write(handle, unfinished)
    await handle.sync()
    renameSync(unfinished, file)
    syncFolder(dirname(file))
  } catch (cause) {
    const isDiskError =
      cause instanceof Error && ("syscall" in cause ? cause.syscall === "write" : "errcode" in cause)
    if (!isDiskError) throw cause
    throw new Failure(
      "failed",
      `${file} was not written: ${cause.message}.`,
      "make room, or name a file on another disk",
    )
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt)
    await handle.close()
    discard()
  }
}

/** Passes an archive to `send`, piece by piece. It lacks its end if `records` throws, so no reader accepts it. */
export async function sendArchive(
  records: AsyncIterable<ArchiveRecord>,
  send: (bytes: Uint8Array) => Promise<void>,
): Promise<ArchiveSummary> {
  const hash = createHash("sha256").update(FIRST_LINE)
  const [frames, groups]: [Array<Buffer>, Array<ArchivedGroup>] = [[FIRST_LINE], []]
  let [bytes, sentBytes] = [FIRST_LINE.length, 0]
  for await (const record of records) {
    if (record._tag === "Group") groups.push(record)
    const frame = encodeFrame(record)
    hash.update(frame)
    frames.push(frame)
    bytes += frame.length
    if (bytes - sentBytes < WRITE_BYTES) continue
    await send(Buffer.concat(frames.splice(0)))
    sentBytes = bytes
  }
  const digest = hash.digest("hex")
  const end = encodeFrame({ _tag: "End", digest })
  await send(Buffer.concat([...frames, end]))
  return { digest, bytes: bytes + end.length, groups }
}

export function describeArchive({ groups, bytes, digest }: ArchiveSummary): string {
  return `${groups.map(({ group }) => group).join(", ")}; ${formatBytes(bytes)}; digest ${digest}`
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

/** An archive that can be read several times: a file's path, or the copy of a stream. */
export type ArchiveSource = string | { readonly name: string; readonly copy: FileHandle }

/**
 * Returns the archive that an argument names. For `-`, it copies standard input to a temporary file, because only an
 * archive's end shows that it is intact. That file has no name, so it ends with the process. Throws a `Failure`.
 */
export async function openArchiveSource(file: string): Promise<ArchiveSource> {
  if (file !== "-") return file
  if (process.stdin.isTTY)
    throw new Failure(
      "usage",
      "an archive cannot be read from a terminal.",
      "pipe the archive to this command, or name a file",
    )
  const path = join(tmpdir(), `lockstep-${randomBytes(8).toString("hex")}.backup`)
  try {
    const copy = await open(path, "wx+", 0o600)
    rmSync(path)
    for await (const bytes of process.stdin) await copy.writeFile(bytes)
    return { name: "standard input", copy }
  } catch (cause) {
    throw refusal(
      `standard input cannot be copied to ${tmpdir()}: ${errorMessageOf(cause)}.`,
      "set TMPDIR to a folder with room for the archive",
    )
  }
}

export function archiveNameOf(source: ArchiveSource): string {
  return typeof source === "string" ? source : source.name
}

/** Reads a whole archive and checks its digest. Throws a `Failure` unless it is complete and intact. */
export async function verifyArchive(
  source: ArchiveSource,
  onProgress?: (bytes: number, group: string) => void,
): Promise<ArchiveSummary> {
  const groups: Array<ArchivedGroup> = []
  const records = readArchive(source)
  for (let next = await records.next(); ; next = await records.next()) {
    if (next.done === true) return { ...next.value, groups }
    if (next.value?._tag === "Group") groups.push(next.value)
    else if (next.value?._tag === "Bucket")
      onProgress?.(next.value.bytes?.length ?? 0, groups.at(-1)?.group ?? "")
  }
}

/**
 * Yields an archive's records, and returns its digest and size. Throws a `Failure` if the archive is damaged,
 * which may show only after the last record.
 */
export async function* readArchive(
  source: ArchiveSource,
): AsyncGenerator<ArchiveRecord, Omit<ArchiveSummary, "groups">> {
  const file = archiveNameOf(source)
  const handle = typeof source === "string" ? await open(file, "r").catch(unreadable(file)) : source.copy
  await using _ = typeof source === "string" ? handle : undefined
  await checkFormat(file, handle)
  const hash = createHash("sha256").update(FIRST_LINE)
  let [digest, size]: [unknown, number] = [undefined, FIRST_LINE.length]
  try {
    for await (const { value, bytes } of decodeFrames(chunksOf(handle, size))) {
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

async function* chunksOf(handle: FileHandle, start: number): AsyncGenerator<Buffer> {
  for (let position = start; ;) {
    const { buffer, bytesRead } = await handle.read({ buffer: Buffer.allocUnsafe(READ_BYTES), position })
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}

function unreadable(file: string): (cause: unknown) => never {
  return (cause) => {
    throw refusal(
      `${file} cannot be read: ${errorMessageOf(cause)}.`,
      "name a file that lockstep backup has written",
    )
  }
}

async function checkFormat(file: string, handle: FileHandle): Promise<void> {
  const { buffer, bytesRead } = await handle.read(Buffer.alloc(64), 0, 64, 0).catch(unreadable(file))
  const start = buffer.toString("latin1", 0, bytesRead)
  if (start.startsWith(FIRST_LINE.toString())) return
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
