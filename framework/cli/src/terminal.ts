import { type StatusTable, cellTextOf } from "@lockstep/operator/readers"
import type { Json } from "@lockstep/runtime/dynamic"
import { print } from "./subcommand.ts"

/** Characters that control a terminal, or that change the order or the lines in which it shows text. */
const UNPRINTABLE = /[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu

/** Returns text from actors or callers with each unprintable character as an escape, such as `\u001b`. */
export function printable(text: string): string {
  return text.replaceAll(UNPRINTABLE, escapeOf)
}

/** Like {@link printable}, but keeps the line breaks. */
export function printableLines(text: string): string {
  return text.split("\n").map(printable).join("\n")
}

/** Returns JSON text that is safe to print. The escapes do not change its value. */
export function printableJson(json: Json | object, indent?: number): string {
  return printableLines(JSON.stringify(json, undefined, indent))
}

/** Prints lines that may contain users' text. Characters that a terminal would obey become escape sequences. */
export function printEscaped(...lines: ReadonlyArray<string>): void {
  for (const line of lines) print(line.replaceAll(/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, escapeOf))
}

/** The form is valid in a JSON string too. */
function escapeOf(character: string): string {
  return `\\u${(character.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}`
}

export function formatTable({ columns, rows, empty }: Omit<StatusTable, "title">): ReadonlyArray<string> {
  if (rows.length === 0) return [empty]
  const lines = [columns.map((name) => name.toUpperCase()), ...rows.map((row) => row.map(cellTextOf))]
  const widths = columns.map((_, i) => Math.max(...lines.map((line) => line[i]?.length ?? 0)))
  return lines.map((line) =>
    line
      .map((text, i) => text.padEnd(widths[i] ?? 0))
      .join("  ")
      .trimEnd(),
  )
}
