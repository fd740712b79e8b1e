import { type ActorDefinition, newActor, WrongBuild } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"

/**
 * The version and fields of an actor class, on which its stored actors depend. Replicas store and exchange
 * this as JSON, so the format must stay compatible.
 */
export interface ClassShape {
  readonly type: string
  readonly version: number
  readonly fields: ReadonlyArray<FieldShape>
}

interface FieldShape {
  /** The field's name, such as `limits`, or a dotted path into a plain object, such as `limits.daily`. */
  readonly path: string
  /**
   * Type of the initial value. Absent if that is null or undefined, which reveals nothing about later values.
   */
  readonly type?: string
  /** Digest of the initial value, in modes where existing actors read it. */
  readonly default?: string
}

/** Derives a class's shape from a newly constructed actor. */
export function classShapeOf(definition: ActorDefinition): ClassShape {
  const state = mergingStateOf(definition)
  const fields = Object.entries(newActor(definition.actorClass)).flatMap(([path, value]) =>
    state === undefined ? plainFields(path, value) : Object.assign({ path }, state.describeField?.(value)),
  )
  return { type: definition.type, version: definition.version, fields }
}

/** Throws WrongBuild if a class would misread actors stored under the shapes in `history` (oldest first). */
export function checkClassShapes(
  definitions: Iterable<ActorDefinition>,
  history: ReadonlyArray<ClassShape>,
): void {
  for (const definition of definitions) {
    const earlier = history.filter(({ type }) => type === definition.type)
    if (mergingStateOf(definition) === undefined) checkVersioned(definition, earlier)
    else checkMerging(classShapeOf(definition), earlier)
  }
}

/** Whether parsed JSON is a valid list of class shapes. */
export function areClassShapes(value: unknown): value is ReadonlyArray<ClassShape> {
  return (
    Array.isArray(value) &&
    value.every(
      (shape: Partial<ClassShape> | null) =>
        typeof shape?.type === "string" &&
        Number.isSafeInteger(shape.version) &&
        Array.isArray(shape.fields) &&
        shape.fields.every((field: Partial<FieldShape> | null) => typeof field?.path === "string"),
    )
  )
}

/**
 * Throws WrongBuild if the fields changed without a new version, or if a migration is missing. Rows carry
 * their class version, so each version must have exactly one shape.
 */
function checkVersioned(definition: ActorDefinition, history: ReadonlyArray<ClassShape>): void {
  const next = classShapeOf(definition)
  const { type, version } = next
  // A state machine checks versions and top-level field names against its log instead, which records what was
  // really executed.
  const isInLog = definition.mode.traits.executes === "all"
  const last = history.at(-1)?.version ?? version
  if (!isInLog && last < version && !definition.migrations.has(last))
    throw new WrongBuild(
      type,
      `at version ${last}, but this build has version ${version} of the class and no migration from ${last}`,
      `add a migration from version ${last} to the class`,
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
    if (changes.length > 0)
      throw new WrongBuild(
        type,
        `at version ${version}, but this build changes the class's fields without raising its version: ${changes.join(", ")}`,
        `raise the class to version ${version + 1}, and add a migration from version ${version} that produces the new fields`,
      )
  }
}

/**
 * Throws WrongBuild if a field was redefined or appears to be renamed. In merging modes, old and new code
 * write concurrently and nothing is migrated, so a field name must keep its meaning.
 */
function checkMerging(next: ClassShape, history: ReadonlyArray<ClassShape>): void {
  const changes = new Set(history.flatMap((stored) => redefined(stored, next)))
  if (changes.size > 0)
    throw new WrongBuild(
      next.type,
      `whose stored fields this build would misread: ${[...changes].join(", ")}`,
      "leave the existing field unchanged, and add a field with a new name",
    )
  const last = history.at(-1) ?? next
  const known = new Set(history.flatMap(({ fields }) => fields.map(({ path }) => path)))
  const [removed] = onlyIn(last, next)
  const added = onlyIn(next, last).find((path) => !known.has(path))
  if (removed !== undefined && added !== undefined)
    throw new WrongBuild(
      next.type,
      `whose stored fields this build would misread: \`${removed}\` was removed, and the new field \`${added}\` would not inherit its data`,
      "to rename a field, keep the old field alongside the new one and read both; to drop it, remove it in a later deployment",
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
 * An object with more properties is treated as a lookup table: its keys are data, and would bloat every
 * status report.
 */
const PROPERTIES_MAX = 64

function plainFields(path: string, value: unknown): ReadonlyArray<FieldShape> {
  if (value === null || value === undefined) return [{ path }]
  if (typeof value !== "object") return [{ path, type: typeof value }]
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1)
  const properties = type === "Object" ? Object.entries(value) : []
  if (properties.length > PROPERTIES_MAX) return [{ path }]
  return [{ path, type }, ...properties.flatMap(([name, inner]) => plainFields(`${path}.${name}`, inner))]
}

/** Returns the mode's representation of mergeable actor state. Undefined in modes that store plain fields. */
export function mergingStateOf({ mode }: ActorDefinition): ReplicationMode["state"] {
  return (mode as Partial<ReplicationMode>).state // only replication modes have `state`
}
