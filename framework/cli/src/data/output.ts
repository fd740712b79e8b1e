import { once } from "node:events"
import { printableLines } from "../terminal.ts"

/** Writes data to stdout at the reader's pace. A terminal gets escapes in place of control characters. */
export async function writeOutput(text: string): Promise<void> {
  const { stdout } = process
  if (!stdout.write(stdout.isTTY ? printableLines(text) : text)) await once(stdout, "drain")
}
