import { printableLines } from "@lockstep/core"
import { OutputLost } from "../standard-streams.ts"

/**
 * Writes data to stdout at the reader's pace, or rejects with `OutputLost`. A terminal gets escapes in place of
 * control characters.
 */
export async function writeOutput(text: string): Promise<void> {
  const { stdout } = process
  const cause = await new Promise((done) => stdout.write(stdout.isTTY ? printableLines(text) : text, done))
  if (cause) throw new OutputLost("the output is incomplete", { cause })
}
