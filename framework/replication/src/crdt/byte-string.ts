import { type CanonicalValue, decode, encode, type ValueForm } from "@lockstep/core"

/**
 * Encodes a value canonically as a Latin-1 string, one character per byte. The string works as a Map key and
 * sorts in byte order.
 */
export function toByteString(value: unknown, name: string, form?: ValueForm): string {
  return encode(value, name, form).toString("latin1")
}

/** Decodes a string from {@link toByteString}. */
export function fromByteString(text: string, form?: ValueForm): CanonicalValue {
  return decode(Buffer.from(text, "latin1"), form)
}
