import {
  type ByteReader,
  type CanonicalValue,
  decodeState,
  digest,
  encodeState,
  isOperatorClient,
  Malformed,
  NO_VALUES,
  RESERVED_FIELD,
  tablesIn,
  unlessMalformed,
  Unsupported,
  type ValueForm,
  ValueTag,
} from "@lockstep/core"
import type { CallerIdentityMode } from "./access.ts"
import { type ActorDefinition, type ActorMethod, builtInMethod } from "./actor-class.ts"
import { findLostTable } from "./actor-pages.ts"
import { Refusal } from "./admission.ts"
import { readArguments } from "./argument-bytes.ts"
import { type CrdtAdapter, crdtAdapterOf } from "./crdt-adapter.ts"
import type { IdempotencyCache } from "./idempotency-cache.ts"
import { migrate, MigrationFailed } from "./migration.ts"
import {
  admitTables,
  type EntriesCall,
  isEntriesCall,
  pointerRefusal,
  setEntries,
  withEqualTables,
  withTablesOf,
} from "./operator-tables.ts"
import { addRescuedPart, erasedRowOf, type RescueCall } from "./rescue.ts"
import { actorFromFields, encodedStateOf, FrozenActor, hasState } from "./row.ts"
import { constructActor, runConstructor } from "./user-code.ts"

// Replicas vote on the results and the refusal details in this file. Change them only with `SEMANTICS_VERSION`.

/** The built-in command with which an operator reads and writes an actor's fields. See {@link OperatorCall}. */
export const STATE_METHOD: ActorMethod = builtInMethod("lockstep/state", "command")

/** The size limit of the fields in one call or result. They fit into a batch together with the longest key. */
export const OPERATOR_STATE_BYTES_MAX = 500 * 1024

/** The refusals of a call and of a state that the replicas' present rules cannot read. */
export const MALFORMED_CALL = "the arguments are malformed"
export const MALFORMED_STATE = "the state is malformed"

/**
 * The arguments of {@link STATE_METHOD}. `state` holds encoded fields. With a `version`, they are a whole state of that
 * version of the class. With 0, they are some fields of the present version, and the others keep their values.
 */
export type OperatorCall =
  /** Returns a {@link ReadState} with these fields, or with all if there are none. Null if the actor does not exist. */
  | readonly [action: "read", ...fields: ReadonlyArray<string>]
  /** Changes nothing. Returns the migrated state, or null if `state` needs no migration. */
  | readonly [action: "check", state: Uint8Array, version: number]
  /** Each of these returns a {@link WriteResult}. */
  | readonly [action: "create" | "overwrite", state: Uint8Array, version: number]
  | readonly [action: "edit", state: Uint8Array, version: number, digest: string]
  /** Returns `"kept"` unless the actor is erased, and else null until the last part. An empty part changes nothing. */
  | RescueCall
  /** Returns a {@link WriteResult}, or null for a check. */
  | EntriesCall

export interface ReadState {
  /** Lacks the tables. */
  readonly state: Uint8Array
  readonly version: number
  /** Covers all fields. */
  readonly digest: string
  /** The names of the actor's tables, if it has any. */
  readonly tables?: ReadonlyArray<string>
}

/** `"kept"`: the actor holds other values, which the call may not replace. `"merged"`: and it has gained some too. */
export type WriteResult = "created" | "changed" | "unchanged" | "kept" | "merged"

/** A change that an operator has made. */
export interface OperatorWrite {
  /** The instance that takes the actor's place. */
  readonly actor: object
  readonly isNew: boolean
  /** The idempotency keys of a rescued actor. */
  readonly answers?: IdempotencyCache | undefined
  /** The fields that an edit has changed. Undefined for an import. */
  readonly edited?: ReadonlyArray<string>
}

interface OperatorAnswer {
  readonly result: WriteResult | ReadState | Uint8Array | null
  readonly write?: OperatorWrite
}

type Fields = { readonly [field: string]: CanonicalValue }

/**
 * Answers a call to {@link STATE_METHOD}, in every mode. `load` returns the actor, or undefined if it does not exist.
 * In a mode that merges, every actor exists, and is changed in place.
 */
export function answerOperatorCall(
  definition: ActorDefinition,
  from: {
    readonly args: ByteReader
    readonly client: string
    readonly callers: CallerIdentityMode | undefined
    readonly form: ValueForm
  },
  load: () => object | undefined,
): OperatorAnswer | Refusal {
  if (!isOperatorClient(from.client)) return new Refusal("Forbidden", "only the operator may access fields")
  if (from.callers !== "named" && from.callers !== "unrestricted")
    return new Refusal("Forbidden", "the group is not signed, so the operator cannot be authenticated")
  const call: unknown = readArguments(STATE_METHOD, from.args)
  if (!isOperatorCall(call)) return invalid(MALFORMED_CALL)
  const { form } = from
  if (call[0] === "rescue")
    return form.kind === "legacy" ? invalid(MALFORMED_CALL) : rescue(definition, form, load(), call)
  if (call[0] === "entries")
    return form.kind === "legacy" ? invalid(MALFORMED_CALL) : writeEntries(definition, form, load, call)
  const adapter = crdtAdapterOf(definition.mode)
  if (adapter !== undefined && (call[0] === "read" || call[0] === "edit"))
    return invalid("this mode has no compare-and-set")
  if (call[0] === "read") return read(definition, form, load(), call.slice(1))
  const [action, given, version] = call
  const fields = unlessMalformed(() => decodeState(given, form.values))
  if (fields === undefined || (form.kind === "legacy" && !hasState(fields, given, form)))
    return invalid(MALFORMED_STATE)
  const actor = action === "check" ? undefined : load()
  try {
    if (adapter !== undefined)
      return (
        admitTables(definition, form, fields) ??
        opaqueRefusal(form, given) ??
        merge(definition, adapter, { actor, fields, action })
      )
    if (version === 0 || version === definition.version) {
      const refusal = admitTables(definition, form, fields)
      if (refusal !== undefined) return refusal
      // An edit may leave an opaque value where it is.
      const written = action === "edit" ? changesOf(actor, fields, form) : given
      return opaqueRefusal(form, written) ?? write(definition, form, actor, fields, call)
    }
    const state = pointerRefusal(fields) ?? migrated(definition, form, { version, fields })
    if (state instanceof Refusal) return state
    if (action === "check" && !definition.hasTables) return { result: state }
    const present = decodeState(state, form.values)
    return (
      admitTables(definition, form, present) ??
      (action === "check" ? { result: state } : write(definition, form, actor, present, call))
    )
  } catch (cause) {
    return refusalAfter(cause)
  }
}

function refusalAfter(cause: unknown): Refusal {
  return invalid(cause instanceof Unsupported ? cause.message : "the class's constructor has failed")
}

function isOperatorCall(call: unknown): call is OperatorCall {
  if (!Array.isArray(call)) return false
  const [action, state, version] = call
  if (action === "read") return call.every((name) => typeof name === "string")
  if (action === "entries") return isEntriesCall(call)
  if (action === "rescue" && !(typeof version === "number" && version >= 0)) return false
  return WRITES.has(action) && state instanceof Uint8Array && Number.isSafeInteger(version)
}

const WRITES: ReadonlySet<unknown> = new Set(["check", "create", "overwrite", "edit", "rescue"])

function rescue(
  definition: ActorDefinition,
  form: ValueForm,
  actor: object | undefined,
  call: RescueCall,
): OperatorAnswer | Refusal {
  if (actor === undefined) return invalid("this group has no such actor, so it cannot be rescued")
  const erased = erasedRowOf(actor)
  if (erased === undefined) return { result: "kept" }
  if (call[1].length === 0) return { result: null }
  const next = addRescuedPart(definition, form, erased, call)
  if (next instanceof Refusal) return next
  const change = { ...next, isNew: false }
  if (next.actor instanceof FrozenActor) return { result: null, write: change }
  const state =
    hidingFieldRefusal(definition, { ...next.actor }) ??
    admitTables(definition, form, next.actor) ??
    stateOf(next.actor, form)
  if (state instanceof Refusal) return state
  return opaqueRefusal(form, state) ?? { result: "changed", write: change }
}

function writeEntries(
  definition: ActorDefinition,
  form: ValueForm,
  load: () => object | undefined,
  call: EntriesCall,
): OperatorAnswer | Refusal {
  const current = call[3] === "check" ? undefined : load()
  try {
    const set = setEntries(definition, form, current, call)
    if (set instanceof Refusal) return set
    if (current === undefined) return { result: null }
    if (set.fields === undefined) return { result: set.hasKept ? "kept" : "unchanged" }
    const actor = actorFromFields(definition, set.fields)
    return { result: set.hasKept ? "merged" : "changed", write: { actor, isNew: false } }
  } catch (cause) {
    return refusalAfter(cause)
  }
}

function read(
  { version }: ActorDefinition,
  form: ValueForm,
  actor: object | undefined,
  names: ReadonlyArray<string>,
): OperatorAnswer | Refusal {
  if (actor === undefined) return { result: null }
  const whole = stateOf(actor, form)
  if (whole instanceof Refusal) return whole
  const tables = tablesIn(actor).map(([name]) => name)
  const some = Object.entries(actor).filter(
    ([name]) => (names.length === 0 || names.includes(name)) && !tables.includes(name),
  )
  const state = names.length + tables.length === 0 ? whole : encodeState(Object.fromEntries(some), form)
  const result = { state, version, digest: digest(whole), ...(tables.length > 0 && { tables }) }
  return sizeRefusal(state) ?? { result }
}

/** Tries the fields on a new actor first, so that a bad value cannot leave the real one half changed. */
function merge(
  definition: ActorDefinition,
  adapter: CrdtAdapter,
  { actor, fields, action }: { actor: object | undefined; fields: Fields; action: OperatorCall[0] },
): OperatorAnswer | Refusal {
  if (adapter.merge === undefined) return invalid("this mode cannot import")
  const hiding = hidingFieldRefusal(definition, fields)
  if (hiding !== undefined) return hiding
  if (actor instanceof FrozenActor) return new Refusal("StateUnsupported", actor.reason)
  const options = { overwrite: action === "overwrite" }
  const scratch = runConstructor(definition.type, () => adapter.activate(definition, undefined))
  adapter.merge(scratch, fields, options)
  if (actor === undefined) return { result: null }
  const { isNew, hasChanged, hasKept } = adapter.merge(actor, fields, options)
  if (!hasChanged) return { result: hasKept ? "kept" : "unchanged" }
  return { result: isNew ? "created" : hasKept ? "merged" : "changed", write: { actor, isNew } }
}

function migrated(
  definition: ActorDefinition,
  form: ValueForm,
  from: { readonly version: number; readonly fields: Fields },
): Uint8Array | Refusal {
  if (!definition.migrations.has(from.version))
    return invalid(
      `the class has version ${definition.version}, and no migration from version ${from.version}`,
    )
  const state = migrate(definition, from, { runs: 1, form })
  return state instanceof MigrationFailed
    ? invalid(state.problem)
    : (sizeRefusal(state) ?? opaqueRefusal(form, state) ?? state)
}

function write(
  definition: ActorDefinition,
  form: ValueForm,
  current: object | undefined,
  given: Fields,
  [action, , version, expected]: Exclude<OperatorCall, readonly ["read", ...ReadonlyArray<string>]>,
): OperatorAnswer | Refusal {
  const hiding = hidingFieldRefusal(definition, given)
  if (hiding !== undefined) return hiding
  if (action === "check") return { result: null }
  const before = current && stateOf(current, form)
  if (action === "edit" && !(before instanceof Uint8Array && digest(before) === expected))
    return { result: "kept" }
  if (before instanceof Refusal && version === 0) return before // only a whole state can replace it
  let fields: Fields | Refusal = given
  if (current !== undefined && action === "edit") fields = withTablesOf(current, given)
  if (current !== undefined && action === "create") fields = withEqualTables(current, given, form)
  if (fields instanceof Refusal) return fields
  const actor = actorFromFields(
    definition,
    version === 0 ? { ...(current ?? constructActor(definition)), ...fields } : fields,
  )
  const lost = findLostTable(actor, definition.tableFields)
  if (lost !== undefined) return invalid(lost.message)
  if (current === undefined) return { result: "created", write: { actor, isNew: true } }
  if (before instanceof Uint8Array && before.equals(encodeState(actor, form))) return { result: "unchanged" }
  if (action === "create") return { result: "kept" }
  const edit = action === "edit" && { edited: changedFieldsOf(current, actor, form) }
  return { result: "changed", write: { actor, isNew: false, ...edit } }
}

/** Refuses a value that the class does not declare, that does not decode, or that could not be stored again. */
function opaqueRefusal(form: ValueForm, state: Uint8Array): Refusal | undefined {
  if (form.kind === "legacy" || !state.includes(ValueTag.Value)) return undefined
  try {
    encodeState(decodeState(state, form.values, "arguments"), form)
    return undefined
  } catch (cause) {
    if (cause instanceof Malformed) return invalid(cause.message)
    throw cause
  }
}

/** Encodes those of `fields` that differ from the actor's. */
function changesOf(actor: object | undefined, fields: Fields, form: ValueForm): Uint8Array {
  const isComparable = form.kind !== "legacy" && actor !== undefined && !(actor instanceof FrozenActor)
  const changed = Object.entries(fields).filter(
    ([name]) => isComparable && !bytesOf(actor, name, form).equals(bytesOf(fields, name, form)),
  )
  return encodeState(Object.fromEntries(changed), form)
}

function hidingFieldRefusal({ actorClass }: ActorDefinition, fields: Fields): Refusal | undefined {
  for (const name in fields)
    if (name === RESERVED_FIELD || (name in actorClass.prototype && !(name in Object.prototype)))
      return invalid(`the field ${name} would hide what the class has under that name`)
  return undefined
}

function sizeRefusal({ length }: Uint8Array): Refusal | undefined {
  if (length <= OPERATOR_STATE_BYTES_MAX) return undefined
  return invalid(`the fields have ${length} bytes, but the limit is ${OPERATOR_STATE_BYTES_MAX}`)
}

function stateOf(actor: object, form: ValueForm): Buffer | Refusal {
  if (actor instanceof FrozenActor) return new Refusal("StateUnsupported", actor.reason)
  const state = encodedStateOf(actor, form)
  return state instanceof Unsupported ? new Refusal("StateUnsupported", state.message) : state
}

/** Returns the names of the fields in which two states differ. */
export function changedFieldsOf(
  before: object,
  after: object,
  form: ValueForm = NO_VALUES.wire,
): ReadonlyArray<string> {
  return Object.keys({ ...before, ...after }).filter(
    (name) => !bytesOf(before, name, form).equals(bytesOf(after, name, form)),
  )
}

function bytesOf(fields: object, name: string, form: ValueForm): Buffer {
  return encodeState(Object.hasOwn(fields, name) ? { value: Reflect.get(fields, name) } : {}, form)
}

function invalid(detail: string): Refusal {
  return new Refusal("InvalidArgument", detail)
}
