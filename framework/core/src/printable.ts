/** Characters that control a terminal, or that change the order or the lines in which it shows text. */
const UNPRINTABLE = /[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu

/** Returns text from actors or callers with each unprintable character as an escape, such as `\u001b`. */
export function printable(text: string): string {
  return text.replaceAll(UNPRINTABLE, escapeOf)
}

/**
 * Makes text safe for a terminal, such as an error that quotes a caller. Control characters become escapes such as
 * `\u001b`, except line breaks and tabs. JSON text keeps its value.
 */
export function printableLines(text: string): string {
  return text
    .replaceAll("\r\n", "\n")
    .replaceAll(UNPRINTABLE, (one) => (one === "\n" || one === "\t" ? one : escapeOf(one)))
}

function escapeOf(character: string): string {
  return `\\u${(character.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}`
}
