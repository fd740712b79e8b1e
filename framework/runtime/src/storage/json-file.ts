import { readFileSync } from "node:fs"
import zlib from "node:zlib"

/** Returns the text of a JSON file with these fields and their checksum. Many flipped bits would leave valid JSON. */
export function encodeJsonFile(fields: object): string {
  return `${JSON.stringify({ checksum: checksumOf(fields), ...fields }, undefined, 2)}\n`
}

/** Returns a file's fields, or undefined if it is missing or damaged. Earlier versions of Lockstep wrote no checksum. */
export function readJsonFile(file: string): Readonly<Record<string, unknown>> | undefined {
  try {
    const { checksum, ...fields } = JSON.parse(readFileSync(file, "utf8"))
    return checksum === undefined || checksum === checksumOf(fields) ? fields : undefined
  } catch (cause) {
    // A file that the process may not open, or has no descriptor for, may well be intact.
    const code = cause instanceof Error && "syscall" in cause && "code" in cause ? cause.code : undefined
    if (code === undefined || code === "ENOENT" || code === "ENOTDIR" || code === "EIO") return undefined
    throw cause
  }
}

function checksumOf(fields: object): number {
  return zlib.crc32(JSON.stringify(fields))
}
