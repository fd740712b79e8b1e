import { type CanonicalValue, decode, encode, NO_VALUES, type ValueClasses } from "@lockstep/core"

/** Returns a result as every client receives it at least. Histories hold this form, because some clients are old. */
export function bareCopyOf(value: unknown, values: ValueClasses = NO_VALUES): CanonicalValue {
  return decode(encode(value, "value", values.identity), values.bare)
}

/** Returns a value as the other end of a call receives it. */
export function wireCopyOf(value: unknown, { wire }: ValueClasses): CanonicalValue {
  return decode(encode(value, "value", wire), wire)
}
