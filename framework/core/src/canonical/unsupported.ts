import { ValueTag } from "./format.ts"
import { classNameOf } from "./prototypes.ts"

// Replicas vote on the texts in this file. Change them only with `SEMANTICS_VERSION`.

/**
 * Thrown when a value cannot be represented in Lockstep's canonical (deterministic) binary encoding. `path`
 * locates the unsupported part within the value.
 */
export class Unsupported extends TypeError {
  readonly _tag = "Unsupported"
  override readonly name = "Unsupported"
  readonly path: string
  readonly reason: string

  constructor(path: string, reason: string, options?: ErrorOptions) {
    super(`${path} ${reason}`, options)
    this.path = path
    this.reason = reason
  }
}

/**
 * The path from the root value to the value being encoded. For each nesting level, `kinds` holds the
 * container's `ValueTag`, and `keys` holds the key or index within that container.
 */
export interface Path {
  readonly kinds: Array<number>
  readonly keys: Array<unknown>
}

export function formatPath({ kinds, keys }: Path, depth: number): string {
  return keys
    .slice(0, depth)
    .map((key, level) => pathSegment(kinds[level], key))
    .join("")
}

function pathSegment(kind: number | undefined, key: unknown): string {
  switch (kind) {
    case ValueTag.Array:
      return `[${String(key)}]`
    case ValueTag.Object:
      return `.${String(key)}`
    case ValueTag.Map:
      return `.get(${formatKey(key)})`
    case ValueTag.Value:
      return `<${String(key)}>`
    default:
      return "{…}"
  }
}

/** Formats a Map key for an error path. Objects are elided, because converting them to a string may throw. */
function formatKey(key: unknown): string {
  if (typeof key === "string") return JSON.stringify(key)
  return (typeof key === "object" && key !== null) || typeof key === "function" ? "…" : String(key)
}

/** Says why an object with this prototype is not data, and what to do. */
export function instanceReasonOf(prototype: object | null): string {
  const name = classNameOf(prototype)
  const tag: unknown = prototype && Object.getOwnPropertyDescriptor(prototype, Symbol.toStringTag)?.value
  if (name === undefined && typeof tag === "string" && tag.includes("Iterator"))
    return "is an iterator: call its toArray()"
  if (name === undefined)
    return "is an object with a prototype of its own, as after an assignment to the key __proto__: use a plain object, or a Map for keys that callers choose"
  if (name === "Promise") return "is an instance of Promise: use its result"
  if (name.endsWith("Error")) return `is an instance of ${name}: use its message or its code`
  return `is an instance of ${name}: use plain data, or add valueClass(${name}, …) to \`values\` in @Replicated`
}

/** Like {@link instanceReasonOf}, where value classes are not available. */
export function legacyInstanceReasonOf(prototype: object | null): string {
  const name = classNameOf(prototype)
  const what = name === undefined ? "an object with a prototype of its own" : `an instance of ${name}`
  return `is ${what}: use plain objects, arrays, Map, Set, Date or Uint8Array`
}

export const MISPLACED_TABLE =
  "is a Table, which can only be a field of an actor whose constructor creates one: use its entries, as in table.range({ limit: 100 }).toArray()"
export const UNREADABLE = "cannot be read: a part of it is a proxy, or is not what its prototype says"
export const MORE_THAN_FIELDS = "holds more than its fields, and they are all that is kept: put it into one"
