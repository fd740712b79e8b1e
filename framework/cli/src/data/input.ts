import { createReadStream } from "node:fs"
import { TextDecoder } from "node:util"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { readCsv } from "./csv.ts"
import { type InputChunks, type InputOptions, unreadable } from "./input-row.ts"
import { readJsonLines } from "./json-lines.ts"

/** The number of leading bytes from which a file's encoding and format are detected. */
const HEAD_BYTES = 64 * 1024

/** Yields the rows of a JSON Lines or CSV file. Throws a `Failure` if the file as a whole is unreadable. */
export async function* readRows(options: InputOptions): InputChunks {
  const rest = decode(readBytes(options), options)
  const head = (await rest.next()).value ?? ""
  const first = head.trimStart()[0]
  if (first === undefined)
    throw unreadable(options, "is empty", "check the command or the program that wrote it")
  const isListed = /^\[\r?\n\{.*\S/.test(head) // as lockstep sql --json prints its rows
  if ((first === "[" && !isListed) || /^\s*\{\s*\n/.test(head))
    throw unreadable(
      options,
      "is JSON, but not with one actor on each line",
      `convert it: jq -c '${first === "[" ? ".[]" : "."}'`,
    )
  const from = async function* (start: string): AsyncGenerator<string> {
    yield start
    yield* rest
  }
  yield* first === "{" || isListed
    ? readJsonLines(from(head), { ...options, isListed })
    : readCsv(head, from, options)
}

/** The first chunk has at least `HEAD_BYTES`, unless it is the only one. */
async function* readBytes(options: InputOptions): AsyncGenerator<Buffer> {
  let head = Buffer.alloc(0)
  try {
    for await (const chunk of options.file === "-" ? process.stdin : createReadStream(options.file)) {
      if (head.length >= HEAD_BYTES) yield chunk
      else if ((head = Buffer.concat([head, chunk])).length >= HEAD_BYTES) yield head
    }
  } catch (cause) {
    throw unreadable(options, `cannot be read: ${errorMessageOf(cause)}`, "name a JSON Lines or CSV file")
  }
  if (head.length < HEAD_BYTES) yield head
}

async function* decode(
  chunks: AsyncIterable<Buffer>,
  options: InputOptions,
): AsyncGenerator<string, undefined> {
  let decoder: TextDecoder | undefined
  try {
    for await (const chunk of chunks)
      yield (decoder ??= decoderFor(chunk, options)).decode(chunk, { stream: true })
    yield decoder?.decode() ?? ""
  } catch (cause) {
    if (cause instanceof Failure) throw cause
    const problem = decoder
      ? `is not valid ${decoder.encoding.toUpperCase()}`
      : `cannot be read as ${options.encoding}`
    throw unreadable(
      options,
      problem,
      "save it as UTF-8, or name its encoding, as in --encoding windows-1252",
    )
  }
}

const OTHER_FILES = [
  ["\u001F\u008B", "is compressed", "gunzip < FILE | lockstep import -"],
  ["PK\u0003\u0004", "is a workbook or a ZIP file", "save the sheet as CSV, or unpack the file"],
  ["\u00D0\u00CF\u0011", "is a workbook", "save the sheet as CSV"],
  ["SQLite format", "is a SQLite database", 'lockstep sql --from FILE --csv "select * from Class"'],
  ["lockstep backup ", "is a backup", "lockstep export --from FILE --out actors.jsonl"],
] as const

function decoderFor(head: Buffer, options: InputOptions): TextDecoder {
  const other = OTHER_FILES.find(([start]) => head.toString("latin1", 0, start.length) === start)
  if (other !== undefined) throw unreadable(options, other[1], other[2])
  const [a, b] = head
  const isLittle = (a === 0xff && b === 0xfe) || b === 0
  const isBig = (a === 0xfe && b === 0xff) || a === 0
  const marked = isLittle ? "utf-16le" : isBig ? "utf-16be" : a === 0xef && b === 0xbb ? "utf-8" : undefined
  return new TextDecoder(marked ?? options.encoding, { fatal: true })
}
