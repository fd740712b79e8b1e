import { OpaqueValue, decode, encode, Unsupported, type ValueForm } from "@lockstep/core"
import { isDeepStrictEqual } from "node:util"

// New code may fill a default into a run's argument after the run has passed that argument to a call. The history
// then has the call without the field, and a replay has it with the field. Both are the same call.

/** The default values that schemas have added to a run's arguments, by the name of their field. */
export type FilledDefaults = ReadonlyMap<string, unknown>

/** Beyond this number of fields, the number of their combinations is too large to try. */
const COMBINED_FIELDS_MAX = 6

export function filledDefaultsOf(stored: unknown, adapted: unknown, form: ValueForm): FilledDefaults {
  const fields = addedFieldsOf(stored, adapted)
  if (fields.length === 0) return NONE
  return new Map(
    form.kind === "legacy" ? fields : fields.map(([name, value]) => [name, asPassed(value, form)]),
  )
}

/** Returns a default as it appears in the decoded arguments of a step. */
function asPassed(value: unknown, { values }: ValueForm): unknown {
  try {
    return decode(encode(value, "value", values.identity))
  } catch (cause) {
    if (cause instanceof Unsupported) return value
    throw cause
  }
}

/** Shared by the many runs whose schemas have not changed. */
const NONE: FilledDefaults = new Map()

function addedFieldsOf(stored: unknown, adapted: unknown): ReadonlyArray<readonly [string, unknown]> {
  if (!isRecord(stored) || !isRecord(adapted)) return []
  return Object.entries(adapted).flatMap(([name, value]) => {
    if (Object.hasOwn(stored, name)) return addedFieldsOf(stored[name], value)
    return Array.isArray(adapted) ? [] : [[name, value] as const]
  })
}

/** Returns the sets of defaults that an earlier call may lack, because several releases may have added them. */
export function combinationsOf(filled: FilledDefaults): ReadonlyArray<FilledDefaults> {
  if (filled.size > COMBINED_FIELDS_MAX) return [new Map(), filled]
  return Array.from(
    { length: 2 ** filled.size },
    (_, bits) => new Map([...filled].filter((__, i) => (bits >> i) & 1)),
  )
}

/** Returns a copy of decoded data without the fields that hold these defaults. */
export function withoutDefaults(value: unknown, defaults: FilledDefaults): unknown {
  if (!isRecord(value)) return value
  if (Array.isArray(value)) return value.map((item) => withoutDefaults(item, defaults))
  const kept = Object.entries(value).filter(
    ([name, field]) => !defaults.has(name) || !isDeepStrictEqual(field, defaults.get(name)),
  )
  return Object.fromEntries(kept.map(([name, field]) => [name, withoutDefaults(field, defaults)]))
}

function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  const isOpaque = [Date, Uint8Array, Map, Set, OpaqueValue].some((type) => value instanceof type)
  return typeof value === "object" && value !== null && !isOpaque
}
