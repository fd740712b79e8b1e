import type { Json } from "@lockstep/runtime/dynamic"

/** Characters that control a terminal, or that change the order or the lines in which it shows text. */
const UNPRINTABLE = /[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu

/** Returns text from actors or callers with each unprintable character as an escape, such as `\u001b`. */
export function printable(text: string): string {
  return text.replaceAll(
    UNPRINTABLE,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  )
}

/** Like {@link printable}, but keeps the line breaks. */
export function printableLines(text: string): string {
  return text.split("\n").map(printable).join("\n")
}

/** Returns JSON text that is safe to print. The escapes do not change its value. */
export function printableJson(json: Json | object, indent?: number): string {
  return printableLines(JSON.stringify(json, undefined, indent))
}
