import type { ByteWriter } from "../bytes.ts"
import { type LegacyStateRules, writeObject } from "../canonical/encoder.ts"
import { RESERVED_FIELD } from "../canonical/format.ts"
import type { StateOptions, StateReport } from "../canonical/state-encoder.ts"
import { holdsMoreThanFields, isDatePrototype } from "../canonical/prototypes.ts"
import { legacyInstanceReasonOf, MORE_THAN_FIELDS, Unsupported } from "../canonical/unsupported.ts"
import { LEGACY_FORM } from "../canonical/value-class.ts"

// Replicas vote on the texts in this file under execution rules 2 to 4, so they never change.

/** Writes fields as Lockstep 0.2.0 does: as a tree, which forgets freezing. Throws for any other state. */
export function writeLegacyState(
  writer: ByteWriter,
  actor: object,
  { reserved, visited = new Set() }: StateOptions,
): StateReport {
  const fields =
    reserved === undefined
      ? actor
      : Object.defineProperties({ [RESERVED_FIELD]: reserved }, Object.getOwnPropertyDescriptors(actor))
  const state: LegacyStateRules = {
    problemOf(value) {
      // Two views of the same ArrayBuffer count as a shared object.
      const held = value instanceof Uint8Array ? value.buffer : value
      if (visited.has(held))
        return "is reachable by two paths: state is a tree, so store a copy or a key instead"
      visited.add(held)
      const prototype: object | null = Object.getPrototypeOf(value)
      if (prototype === Buffer.prototype)
        return "is a Buffer: recovery makes it a Uint8Array, so keep it as one"
      if (prototype === null) return "has no prototype: recovery gives it one, so use a Map or a plain object"
      const isArray = prototype === Array.prototype && Array.isArray(value)
      return isArray || PROTOTYPES.has(prototype) || isDatePrototype(prototype)
        ? undefined
        : legacyInstanceReasonOf(prototype)
    },
    problemOfWrittenArray: (array, length) =>
      Object.keys(array).length === length
        ? undefined
        : "is an array with properties beside its items: they would be lost",
  }
  if (holdsMoreThanFields(fields)) throw new Unsupported("", MORE_THAN_FIELDS)
  writeObject(writer, fields, { form: LEGACY_FORM, state, kinds: [], keys: [] }, 0)
  return { isExact: true, loss: undefined, hasSharing: false }
}

const PROTOTYPES: ReadonlySet<unknown> = new Set([Object, Map, Set, Uint8Array].map((made) => made.prototype))
