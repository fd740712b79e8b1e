import { type ActorDefinition, newActor, WrongBuild } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"

/** What stored actors depend on in a class. Part of a format: replicas store and exchange it as JSON. */
export interface ClassShape {
  readonly type: string
  readonly version: number
  readonly fields: ReadonlyArray<FieldShape>
}

interface FieldShape {
  /** `limits`, or `limits.daily` for a property of a plain object. */
  readonly path: string
  /** Absent if the initial value is null or undefined, which says nothing about later values. */
  readonly type?: string
  /** Digest of the initial value, in modes where existing actors read it. */
  readonly default?: string
}

/** The shape of a new actor of this class. */
export function shapeOf(definition: ActorDefinition): ClassShape {
  const state = mergingStateOf(definition)
  const fields = Object.entries(newActor(definition.actorClass)).flatMap(([path, value]) =>
    state === undefined ? plainFields(path, value) : Object.assign({ path }, state.describeField?.(value)),
  )
  return { type: definition.type, version: definition.version, fields }
}

/** Throws WrongBuild if a class would misread actors stored under the shapes in `history` (oldest first). */
export function checkShapes(
  definitions: Iterable<ActorDefinition>,
  history: ReadonlyArray<ClassShape>,
): void {
  for (const definition of definitions) {
    const earlier = history.filter(({ type }) => type === definition.type)
    if (mergingStateOf(definition) === undefined) checkVersioned(definition, earlier)
    else checkMerging(shapeOf(definition), earlier)
  }
}

/** Validates parsed JSON. */
export function areShapes(value: unknown): value is ReadonlyArray<ClassShape> {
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

/** Rows carry the version of their class, so one version must mean one shape. */
function checkVersioned(definition: ActorDefinition, history: ReadonlyArray<ClassShape>): void {
  const next = shapeOf(definition)
  const { type, version } = next
  // the state machine checks versions and top-level names against its log, which knows what really executed
  const isInLog = definition.mode.traits.executes === "all"
  const last = history.at(-1)?.version ?? version
  if (!isInLog && last < version && !definition.migrations.has(last))
    throw new WrongBuild(
      type,
      `and version ${last}, which version ${version} of this build cannot read`,
      `give the class a migration from version ${last}`,
    )
  for (const stored of history) {
    if (stored.version !== version) continue
    const [added, removed] = [onlyIn(next, stored), onlyIn(stored, next)]
    if (isInLog && [...added, ...removed].some((path) => !path.includes("."))) continue
    const changes = [
      ...added.map((path) => `\`${path}\` is new`),
      ...removed.map((path) => `\`${path}\` is gone`),
      ...redefined(stored, next),
    ]
    if (changes.length > 0)
      throw new WrongBuild(
        type,
        `and version ${version}, and in this build ${changes.join(", ")}`,
        `give the class version ${version + 1}, and a migration from ${version} that makes the fields of the new one`,
      )
  }
}

/** Old and new code write concurrently and nothing is migrated, so a field's name keeps its meaning. */
function checkMerging(next: ClassShape, history: ReadonlyArray<ClassShape>): void {
  const changes = new Set(history.flatMap((stored) => redefined(stored, next)))
  if (changes.size > 0)
    throw new WrongBuild(
      next.type,
      `that this build would misread: ${[...changes].join(", ")}`,
      "keep the field as it was, and add a field with a new name",
    )
  const last = history.at(-1) ?? next
  const known = new Set(history.flatMap(({ fields }) => fields.map(({ path }) => path)))
  const [removed] = onlyIn(last, next)
  const added = onlyIn(next, last).find((path) => !known.has(path))
  if (removed !== undefined && added !== undefined)
    throw new WrongBuild(
      next.type,
      `that this build would misread: \`${removed}\` is gone, and the new \`${added}\` would not have its data`,
      "keep the field beside the new one and read both, or remove it in a later deployment",
    )
}

/** Paths that `other` lacks, except inside a field that is not an object there. */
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
    return before.default === after.default ? [] : `\`${before.path}\` has another default`
  })
}

/** A larger object is a lookup table: its keys are data, and would bloat every status report. */
const PROPERTIES_MAX = 64

function plainFields(path: string, value: unknown): ReadonlyArray<FieldShape> {
  if (value === null || value === undefined) return [{ path }]
  if (typeof value !== "object") return [{ path, type: typeof value }]
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1)
  const properties = type === "Object" ? Object.entries(value) : []
  if (properties.length > PROPERTIES_MAX) return [{ path }]
  return [{ path, type }, ...properties.flatMap(([name, inner]) => plainFields(`${path}.${name}`, inner))]
}

/** Undefined in modes whose rows are plain fields. */
export function mergingStateOf({ mode }: ActorDefinition): ReplicationMode["state"] {
  return (mode as Partial<ReplicationMode>).state // only replication modes have one
}
