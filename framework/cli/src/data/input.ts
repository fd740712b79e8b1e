import { createReadStream } from "node:fs"
import { TextDecoder } from "node:util"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { CsvFormat } from "./csv.ts"
import { type InputChunks, type InputOptions, unreadable, type Warn } from "./input-row.ts"
import { JsonFormat } from "./json.ts"
import { readRecords, RECORD_LENGTH_MAX } from "./records.ts"

/** The number of leading bytes from which a file's encoding and format are detected. */
const HEAD_BYTES = 64 * 1024

/** Yields the rows of a JSON or CSV file. Throws a `Failure` if the file as a whole is unreadable. */
export async function* readRows(options: InputOptions, warn: Warn = () => undefined): InputChunks {
  const rest = decode(readBytes(options), options)
  let [read, head] = ["", ""]
  const texts = async function* (): AsyncGenerator<string> {
    yield read
    yield* rest
  }
  try {
    while (head === "") {
      const { value } = await rest.next()
      const problem = value === undefined ? "is empty" : "begins with more than 16 MiB of white space"
      if (value === undefined || read.length > RECORD_LENGTH_MAX)
        throw unreadable(options, problem, "check the command or the program that wrote it")
      ;[read, head] = [read + value, value.trimStart()]
    }
    yield* /^[[{]/.test(head)
      ? readRecords(texts(), new JsonFormat(head, options, warn), options)
      : readRecords(texts(), new CsvFormat(options, warn), options)
  } finally {
    await rest.return(undefined)
  }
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
