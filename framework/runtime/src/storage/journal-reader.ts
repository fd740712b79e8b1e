import { existsSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { decodeSegmentHeader, framesOf } from "./segment.ts"
import { fileStemOf } from "./file-names.ts"

/**
 * Reads a journal up to its first damaged record. Unlike opening a `Journal`, this repairs and renames
 * nothing. Without `logId`, the first segment determines the log.
 */
export function readJournal(
  directory: string,
  of: ReplicaLocation & { readonly logId: string | undefined },
): { readonly logId: string | undefined; readonly records: Iterable<Uint8Array> } {
  const name = fileStemOf(of)
  const isReset = existsSync(join(directory, `${name}.journal-reset`))
  const files = (isReset ? [] : readdirSync(directory))
    .flatMap((file) => {
      const first = Number.parseInt(file.slice(name.length + 1), 10)
      return file === `${name}.${first}.journal` ? first : []
    })
    .toSorted((a, b) => a - b)
    .map((first) => join(directory, `${name}.${first}.journal`))
  const logId = of.logId ?? (files[0] && decodeSegmentHeader(readFileSync(files[0]))?.logId)
  return { logId, records: recordsOf(files, logId) }
}

function* recordsOf(files: ReadonlyArray<string>, logId: string | undefined): Generator<Uint8Array> {
  let chain: number | undefined
  for (const file of files) {
    const bytes = readFileSync(file)
    const header = decodeSegmentHeader(bytes)
    if (header === undefined || header.logId !== logId || header.chain !== (chain ?? header.chain)) return
    for (const frame of framesOf(bytes, header)) {
      chain = frame.chain
      yield frame.record
    }
  }
}
