import {
  type ActorDefinition,
  checkStoredVersionReadable,
  requiredFields,
  newActor,
  WrongBuild,
} from "@lockstep/actor"
import { encode, NESTING_DEPTH_MAX, type ValueClasses } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"

/**
 * The version and fields of an actor class, which determine the layout of its stored actors. Replicas store
 * and exchange this object as JSON, so changes to it must be backward compatible.
 */
export interface ClassShape {
  readonly type: string
  readonly version: number
  readonly fields: ReadonlyArray<FieldShape>
  /** The names of the value classes. Absent if the class lacks the option `values`. */
  readonly values?: ReadonlyArray<string>
}

interface FieldShape {
  /** The field's name, such as `limits`, or a dotted path into a plain object, such as `limits.daily`. */
  readonly path: string
  /**
   * Type of the field's initial value. Absent if the initial value is null or undefined, because the type of
   * later values is then unknown. An instance of a value class has its declared name, as in `Decimal value`.
   */
  readonly type?: string
  /**
   * Digest of the field's initial value. Set only in replication modes that do not store a field until it is
   * written. In those modes, changing the initial value would change the state of existing actors.
   */
  readonly default?: string
  /** With `default`: the encoded value in base64, unless it is large. An export shows it for an unwritten field. */
  readonly initial?: string
  /** Like `initial`, in the wire form. Set if that differs, and for an instance of a value class. */
  readonly wire?: string
}

/** Returns a class's shape (its name, version and fields), found by inspecting a newly constructed actor. */
export function classShapeOf(definition: ActorDefinition): ClassShape {
  const shape = SHAPES.get(definition) ?? findShape(definition)
  SHAPES.set(definition, shape)
  return shape
}

/** Finding a shape runs the class's constructor, which an operator's question must not do. */
const SHAPES = new WeakMap<ActorDefinition, ClassShape>()

function findShape(definition: ActorDefinition): ClassShape {
  const state = crdtStateAdapterOf(definition)
  const walk = { values: definition.values, seen: new Set<object>() }
  const fields = Object.entries(newActor(definition.actorClass)).flatMap(([path, value]) =>
    state === undefined
      ? plainFields(path, value, walk, 1)
      : Object.assign({ path }, state.describeField?.(value, definition.values)),
  )
  return { type: definition.type, version: definition.version, fields, ...valueNamesOf(definition) }
}

export function valueNamesOf({ values }: ActorDefinition): Pick<ClassShape, "values"> {
  return values.isDeclared ? { values: [...values.byName.keys()].toSorted() } : {}
}

/**
 * Throws WrongBuild if one of the classes would misread actors that an earlier deployment stored. `history`
 * lists the versions and fields of the earlier classes, oldest first.
 */
export function checkClassShapes(
  definitions: Iterable<ActorDefinition>,
  history: ReadonlyArray<ClassShape>,
): void {
  for (const definition of definitions) {
    const earlier = history.filter(({ type }) => type === definition.type)
    // A state machine checks versions and top-level field names against its log instead, which records what was
    // really executed.
    const isInLog = definition.mode.traits.executes === "all"
    if (crdtStateAdapterOf(definition) === undefined) checkVersioned(definition, earlier, { isInLog })
    else checkMerging(classShapeOf(definition), earlier)
  }
}

/**
 * Throws WrongBuild if a class that was removed would misread the actors that it has left behind. A state machine's
 * log has forgotten the class, so `history` decides in every mode. A restore or a new disk loses the history, and
 * leaves only the shapes that were read from the `stored` rows.
 */
export function checkReturningClass(
  definition: ActorDefinition,
  { history, stored }: Readonly<Record<"history" | "stored", ReadonlyArray<ClassShape>>>,
): void {
  const earlier = history.filter(({ type }) => type === definition.type)
  if (crdtStateAdapterOf(definition) !== undefined) return checkMerging(classShapeOf(definition), earlier)
  checkStoredVersionReadable(definition, earlier.at(-1)?.version ?? definition.version)
  checkVersioned(definition, earlier, { isInLog: false })
  for (const { type, version } of stored)
    if (type === definition.type) checkStoredVersionReadable(definition, version)
  if (!earlier.some(({ version }) => version === definition.version)) checkStoredFields(definition, stored)
}

/**
 * Throws WrongBuild if the class has a field that its stored actors of the same version lack. They may have more
 * fields than a new actor, because commands and migrations can add some.
 */
export function checkStoredFields(definition: ActorDefinition, stored: ReadonlyArray<ClassShape>): void {
  const shape = stored.find(({ type, version }) => type === definition.type && version === definition.version)
  if (shape === undefined) return
  const added = requiredFields(definition).filter((name) => !shape.fields.some(({ path }) => path === name))
  if (added.length > 0)
    throw changedFieldsError(
      shape,
      added.map((name) => `\`${name}\` was added`),
    )
}

/** Whether parsed JSON is a valid list of class shapes. */
export function isClassShapeArray(value: unknown): value is ReadonlyArray<ClassShape> {
  return (
    Array.isArray(value) &&
    value.every(
      (shape: Partial<ClassShape> | null) =>
        typeof shape?.type === "string" &&
        Number.isSafeInteger(shape.version) &&
        Array.isArray(shape.values ?? []) &&
        Array.isArray(shape.fields) &&
        shape.fields.every((field: Partial<FieldShape> | null) => typeof field?.path === "string"),
    )
  )
}

/**
 * Throws WrongBuild if a class's fields changed but its version number did not, or if a migration from the
 * previous version is missing. A stored actor records only its class version, so each version must have
 * exactly one set of fields.
 */
function checkVersioned(
  definition: ActorDefinition,
  history: ReadonlyArray<ClassShape>,
  { isInLog }: { readonly isInLog: boolean },
): void {
  const next = classShapeOf(definition)
  const { type, version } = next
  const last = history.at(-1)?.version ?? version
  if (!isInLog && last < version && !definition.migrations.has(last))
    throw new WrongBuild(
      type,
      `saved at class version ${last}, but the code being started has class version ${version} and no migration from version ${last}`,
      `add a migration to the actor class that converts state saved at version ${last}`,
    )
  for (const stored of history) {
    if (stored.version !== version) continue
    const [added, removed] = [onlyIn(next, stored), onlyIn(stored, next)]
    if (isInLog && [...added, ...removed].some((path) => !path.includes("."))) continue
    const changes = [
      ...added.map((path) => `\`${path}\` was added`),
      ...removed.map((path) => `\`${path}\` was removed`),
      ...redefined(stored, next),
    ]
    if (changes.length > 0) throw changedFieldsError(next, changes)
    checkValuesKept(
      stored,
      next,
      `keep it in \`values\`. Or set the class's version to ${version + 1}, and add a migration that replaces each instance, which it receives as an OpaqueValue`,
    )
  }
}

function checkValuesKept({ values = [] }: ClassShape, next: ClassShape, remedy: string): void {
  const removed = values.find((name) => next.values?.includes(name) !== true)
  if (removed === undefined) return
  const problem = `that may hold instances of the value class ${removed}, but the code being started lacks that name in \`values\``
  throw new WrongBuild(next.type, problem, remedy)
}

function changedFieldsError({ type, version }: ClassShape, changes: ReadonlyArray<string>): WrongBuild {
  return new WrongBuild(
    type,
    `saved at class version ${version}, but the code being started has different fields under the same version number: ${changes.join(", ")}`,
    `set the class's version to ${version + 1}, and add a migration that converts version ${version} state to the new fields`,
  )
}

/**
 * Checks a class whose replication mode merges concurrent writes. Throws WrongBuild if a field's type or
 * default value changed, or if a field appears to be renamed. In these modes, old and new code write
 * concurrently and no migration runs, so a field name must keep its meaning.
 */
function checkMerging(next: ClassShape, history: ReadonlyArray<ClassShape>): void {
  for (const stored of history)
    checkValuesKept(
      stored,
      next,
      "keep it in `values`, because this mode runs no migrations. To be rid of it, move the actors to a new class with lockstep export and lockstep import",
    )
  const changes = new Set(history.flatMap((stored) => redefined(stored, next)))
  if (changes.size > 0)
    throw new WrongBuild(
      next.type,
      `whose stored data the code being started would misread, because field definitions changed: ${[...changes].join(", ")}`,
      "restore the original type and default value of each changed field, and declare the new type or default as a separate field with a new name",
    )
  const last = history.at(-1) ?? next
  const known = new Set(history.flatMap(({ fields }) => fields.map(({ path }) => path)))
  const [removed] = onlyIn(last, next)
  const added = onlyIn(next, last).find((path) => !known.has(path))
  if (removed !== undefined && added !== undefined)
    throw new WrongBuild(
      next.type,
      `with stored data in the field \`${removed}\`. The code being started removes \`${removed}\` and adds \`${added}\`. This looks like a rename, but the stored data would not move to \`${added}\``,
      "if you are renaming a field, keep both the old and the new field in the class, and read from both. If the two fields are unrelated, add the new field in one deployment and remove the old field in the next",
    )
}

/**
 * Returns the field paths in `shape` that are missing from `other`. Ignores nested paths whose parent is not
 * an object in `other`.
 */
function onlyIn(shape: ClassShape, other: ClassShape): ReadonlyArray<string> {
  const types = new Map(other.fields.map(({ path, type }) => [path, type]))
  return shape.fields
    .map(({ path }) => path)
    .filter((path) => !types.has(path))
    .filter((path) => !path.includes(".") || types.get(path.slice(0, path.lastIndexOf("."))) === "Object")
}

function redefined(stored: ClassShape, next: ClassShape): ReadonlyArray<string> {
  const fields = new Map(next.fields.map((field) => [field.path, field]))
  return stored.fields.flatMap((before) => {
    const after = fields.get(before.path)
    if (before.type === undefined || after?.type === undefined) return []
    if (before.type !== after.type) return `\`${before.path}\` changes from ${before.type} to ${after.type}`
    return before.default === after.default ? [] : `\`${before.path}\` has a different default value`
  })
}

/**
 * Maximum number of properties of a nested object that are recorded as fields of a class. An object with more
 * properties is treated as a lookup table. Its keys are data, and listing them would bloat every status
 * report.
 */
const PROPERTIES_MAX = 64
const INITIAL_BYTES_MAX = 1024

function plainFields(
  path: string,
  value: unknown,
  walk: { readonly values: ValueClasses; readonly seen: Set<object> },
  depth: number,
): ReadonlyArray<FieldShape> {
  if (value === null || value === undefined) return [{ path }]
  if (typeof value !== "object") return [{ path, type: typeof value }]
  const { values, seen } = walk
  if (values.has(Object.getPrototypeOf(value))) {
    const bytes = encode(value, path, values.wire)
    const wire = depth === 1 && bytes.length <= INITIAL_BYTES_MAX && { wire: bytes.toString("base64") }
    return [{ path, type: `${values.toOpaque(value).name} value`, ...wire }]
  }
  if (Buffer.isBuffer(value)) return [{ path, type: "Buffer" }]
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1)
  const properties = type === "Object" ? Object.entries(value) : []
  if (properties.length > PROPERTIES_MAX || seen.has(value) || depth >= NESTING_DEPTH_MAX) return [{ path }]
  if (properties.length > 0) seen.add(value)
  return [
    { path, type },
    ...properties.flatMap(([name, inner]) => plainFields(`${path}.${name}`, inner, walk, depth + 1)),
  ]
}

/**
 * Returns the adapter with which the class's replication mode stores actor state as CRDTs. Returns undefined
 * if the mode stores plain fields.
 */
export function crdtStateAdapterOf({ mode }: ActorDefinition): ReplicationMode["state"] {
  return (mode as Partial<ReplicationMode>).state // only replication modes have `state`
}
