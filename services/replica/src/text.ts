/**
 * Decodes a text file in UTF-8 or UTF-16, with or without a byte-order mark. Returns undefined if the bytes
 * are valid in neither.
 */
export function decodeTextFile(bytes: Uint8Array): string | undefined {
  try {
    // TextDecoder strips the byte-order mark.
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
}

/**
 * Detects a settings file's text encoding from its first two bytes. The file starts with an ASCII character,
 * and UTF-16 encodes such a character with one zero byte, whose position reveals the byte order.
 */
function encodingOf([first, second]: Uint8Array): "utf-8" | "utf-16le" | "utf-16be" {
  if ((first === 0xff && second === 0xfe) || second === 0) return "utf-16le"
  return (first === 0xfe && second === 0xff) || first === 0 ? "utf-16be" : "utf-8"
}

/** Makes text safe for a terminal. Control characters become escapes such as `\u001b`, except line breaks and tabs. JSON text keeps its value. */
export function printableLines(text: string): string {
  return text
    .replaceAll("\r\n", "\n")
    .replaceAll(
      /(?![\n\t])[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu,
      (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`,
    )
}
