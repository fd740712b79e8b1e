import { type Canonical, decode, encode } from "@lockstep/core"

/**
 * Encodes a value canonically as a Latin-1 string, one character per byte. The string works as a Map key and
 * sorts in byte order.
 */
export function textOf(value: unknown, name: string): string {
  return encode(value, name).toString("latin1")
}

/** Decodes a string from {@link toByteString}. */
export function valueOf(text: string): Canonical {
  return decode(Buffer.from(text, "latin1"))
}
