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
