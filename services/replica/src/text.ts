/** The text of a file as editors save it: in UTF-8 or in UTF-16, with or without a byte-order mark. Undefined where it is in neither, and so in nobody knows what. */
export function textOf(bytes: Uint8Array): string | undefined {
  try {
    // a mark is no part of the text that is yielded
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
}

/** A file of settings begins with a character of ASCII, which is a zero and another byte in UTF-16. */
function encodingOf([first, second]: Uint8Array): "utf-8" | "utf-16le" | "utf-16be" {
  if ((first === 0xff && second === 0xfe) || second === 0) return "utf-16le"
  return (first === 0xfe && second === 0xff) || first === 0 ? "utf-16be" : "utf-8"
}
