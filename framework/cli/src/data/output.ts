import { printableLines } from "@lockstep/core"
import { OutputLost } from "../standard-streams.ts"

/** Joins texts, so that each write has a useful and bounded size. */
export async function writeAll(
  parts: Iterable<string>,
  write: (text: string) => Promise<void> = writeOutput,
): Promise<void> {
  let text = ""
  for (const part of parts) {
    text += part
    if (text.length < 64 * 1024) continue
    await write(text)
    text = ""
  }
  await write(text)
}

/**
 * Writes data to stdout at the reader's pace, or rejects with `OutputLost`. A terminal gets escapes in place of
 * control characters.
 */
export async function writeOutput(text: string): Promise<void> {
  const { stdout } = process
  const cause = await new Promise((done) => stdout.write(stdout.isTTY ? printableLines(text) : text, done))
  if (cause) throw new OutputLost("the output is incomplete", { cause })
}
