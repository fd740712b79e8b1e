/**
 * A value that has a canonical encoding: undefined, null, boolean, number, bigint, string, Uint8Array, Date,
 * Array, Map, Set or a plain object.
 */
export type CanonicalValue =
  | undefined
  | null
  | boolean
  | number
  | bigint
  | string
  | Uint8Array
  | Date
  | ReadonlyArray<CanonicalValue>
  | ReadonlyMap<CanonicalValue, CanonicalValue>
  | ReadonlySet<CanonicalValue>
  | { readonly [key: string]: CanonicalValue }

/**
 * The type tag in the first byte of an encoded value. Part of the wire and storage format: never renumber.
 */
export const ValueTag = {
  Null: 0,
  Undefined: 1,
  False: 2,
  True: 3,
  Natural: 4,
  Negative: 5,
  Float: 6,
  BigNatural: 7,
  BigNegative: 8,
  BigPositiveBytes: 9,
  BigNegativeBytes: 10,
  String: 11,
  IllFormedString: 12,
  Bytes: 13,
  Date: 14,
  Array: 15,
  Object: 16,
  Map: 17,
  Set: 18,
} as const

/**
 * Selects the encoding rules. `"value"` is for arguments and results, where small changes are acceptable,
 * such as a Buffer becoming a Uint8Array. `"state"` is for actor state, and rejects anything that decoding
 * would not restore exactly.
 */
export type EncodingPurpose = "value" | "state"

/** Maximum nesting depth of an encoded value. This limit also makes the encoder reject cyclic values. */
export const NESTING_DEPTH_MAX = 64
/** The largest magnitude of a bigint encoded as a varint. Larger ones are encoded as bytes. */
export const VARINT_BIGINT_MAX = BigInt(Number.MAX_SAFE_INTEGER)
