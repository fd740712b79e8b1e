import { appendFileSync, createReadStream, readdirSync, statSync } from "node:fs"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { decode, digest, encode } from "@lockstep/core"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "../storage/file-names.ts"
import { PRIVATE_FILE_MODE } from "../storage/private-files.ts"

/** A file that a replica has written for `lockstep rescue`. */
export interface ErasedFile {
  readonly name: string
  readonly path: string
  readonly bytes: number
  readonly logId: string
  /** The positions in a copy of the log. Undefined in a file of actors. */
  readonly range: { readonly first: number; readonly last: number } | undefined
}

/** Captures a log's id, and the first and last position if the file is a copy of that log. */
const ERASED_FILE = /^[^.]+\.([^.]+)(?:\.(\d+)-(\d+))?\.erased-1$/

/** Returns a group's files in a folder. */
export function erasedFilesIn(folder: string, group: string): ReadonlyArray<ErasedFile> {
  return readdirSync(folder).flatMap((name) => {
    const [, logId, first, last] = ERASED_FILE.exec(name) ?? []
    if (logId === undefined || !name.startsWith(`${group}-`)) return []
    const path = join(folder, name)
    const range = first === undefined ? undefined : { first: Number(first), last: Number(last) }
    return { name, path, bytes: statSync(path).size, logId, range }
  })
}

/** Returns the names and sizes of a group's files, for a status report. A replica with a failed disk reports none. */
export function erasedFileSizesIn(folder: string, group: string): Array<Pick<ErasedFile, "name" | "bytes">> {
  try {
    return erasedFilesIn(folder, group).map(({ name, bytes }) => ({ name, bytes }))
  } catch {
    return []
  }
}

export function isErasedFile(name: string): boolean {
  return ERASED_FILE.test(name)
}

export function erasedFileNameOf(of: ReplicaLocation, logId: string, range?: ErasedFile["range"]): string {
  return `${fileStemOf(of)}.${logId}${range ? `.${range.first}-${range.last}` : ""}.erased-1`
}

/** A line begins with its separator, because the one before it may be torn. */
export function appendErased(path: string, record: unknown): void {
  const text = encode(record).toString("base64")
  appendFileSync(path, `\n${digest(text)} ${text}`, { mode: PRIVATE_FILE_MODE })
}

/** Skips damaged lines. */
export async function* readErased<Record>(
  { path }: ErasedFile,
  onDamaged: (path: string) => void,
): AsyncGenerator<Record> {
  for await (const line of createInterface(createReadStream(path))) {
    const [sum, text = ""] = line.split(" ")
    if (sum === digest(text)) yield decode(Buffer.from(text, "base64")) as Record // as saved
    else if (line !== "") onDamaged(path)
  }
}
