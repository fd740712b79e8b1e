import { type CanonicalValue, decode, encode } from "@lockstep/core"

/**
 * Encodes a value canonically as a Latin-1 string, one character per byte. The string works as a Map key and
 * sorts in byte order.
 */
export function toByteString(value: unknown, name: string): string {
  return encode(value, name).toString("latin1")
}

/** Decodes a string from {@link toByteString}. */
export function fromByteString(text: string): CanonicalValue {
  return decode(Buffer.from(text, "latin1"))
}
