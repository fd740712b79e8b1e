import { type Canonical, decode, encode } from "@lockstep/core"

/** The canonical bytes of a value, one character each: a Map finds them, and their order is that of the bytes. */
export function textOf(value: unknown, name: string): string {
  return encode(value, name).toString("latin1")
}

/** The value with these bytes. */
export function valueOf(text: string): Canonical {
  return decode(Buffer.from(text, "latin1"))
}
