import { type BadLine, type InputChunks, type InputOptions, type InputRow, unreadable } from "./input-row.ts"

/** Divides a file into records, and turns them into rows. */
export interface RecordFormat<Scanned extends { readonly end: number }> {
  /** Finds the record at `start`, in linear time and without an effect. An unfinished one ends with the text. */
  scan(text: string, start: number): Scanned
  rowsOf(record: Scanned, line: number): Iterable<InputRow | BadLine>
  /** Throws a `Failure` if the file must not end here. */
  finish(): void
}

export const RECORD_LENGTH_MAX = 16 * 1024 * 1024
const CHUNK_ROWS_MAX = 4096
/** The end of a record is certain once this number of characters follows it. */
const LOOKAHEAD = 2

/** Yields the rows of a file in linear time and bounded memory. */
export async function* readRecords<Scanned extends { readonly end: number }>(
  texts: AsyncIterable<string>,
  format: RecordFormat<Scanned>,
  options: InputOptions,
): InputChunks {
  let [text, line, awaitedLength] = ["", 1, 0]
  function* chunksUpTo(endMax: number): Generator<ReadonlyArray<InputRow | BadLine>> {
    const rows: Array<InputRow | BadLine> = []
    let start = 0
    while (start < endMax) {
      const record = format.scan(text, start)
      if (record.end - start > RECORD_LENGTH_MAX)
        throw unreadable(
          options,
          `has more than 16 MiB in the row at line ${line}`,
          "look for a missing quote there, and write one actor on each line",
        )
      if (record.end > endMax) break
      for (const row of format.rowsOf(record, line))
        if (rows.push(row) === CHUNK_ROWS_MAX) yield rows.splice(0)
      for (; start < record.end; start++) if (endsLine(text, start)) line++
    }
    text = text.slice(start)
    yield rows
  }
  for await (const more of texts) {
    text += more
    if (text.length <= awaitedLength) continue
    yield* chunksUpTo(text.length - LOOKAHEAD)
    awaitedLength = Math.min(2 * text.length, RECORD_LENGTH_MAX) // so a long record is scanned only a few times
  }
  yield* chunksUpTo(text.length)
  format.finish()
}

/** Programs on Windows also write `\r\r\n`. */
function endsLine(text: string, at: number): boolean {
  if (text[at] !== "\r") return text[at] === "\n"
  return text[text[at + 1] === "\r" ? at + 2 : at + 1] !== "\n"
}
