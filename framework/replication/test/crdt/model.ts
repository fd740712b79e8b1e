import { SHAPES, type Shape, type Step } from "./garden.ts"

/** The steps of one record, and the records that its replica had applied before. */
export interface Past {
  readonly steps: ReadonlyArray<Step>
  readonly after: ReadonlySet<Past>
  /** Unique, and greater than the time of every record in `after`. */
  readonly time: number
}

/** A step and its index in its record. */
interface Event extends Step {
  readonly of: Past
  readonly index: number
}

/**
 * Computes the fields after these records from the definitions of the types alone: a step counts unless a
 * causally later step cancels it. Uses no dots, documents or merging.
 */
export function pictureOf(records: Iterable<Past>): Record<string, unknown> {
  const events = [...records].flatMap((of) => of.steps.map((step, index): Event => ({ ...step, of, index })))
  const standing = events.filter((event) => event.does === "put" && !events.some((by) => cancels(by, event)))
  return Object.fromEntries(
    Object.entries(SHAPES).map(([field, shape]) => [field, valueOf(shape, standing, [field])]),
  )
}

function saw(event: Event, other: Event): boolean {
  return event.of === other.of ? event.index > other.index : event.of.after.has(other.of)
}

function cancels(by: Event, put: Event): boolean {
  if (!saw(by, put) || !startsWith(put.path, by.path)) return false
  const shape = shapeAt(put.path)
  return by.does === "remove" || shape === "last" || shape === "several"
}

function startsWith(path: ReadonlyArray<string>, start: ReadonlyArray<string>): boolean {
  return start.every((step, i) => path[i] === step)
}

function shapeAt([field, ...keys]: Step["path"]): Shape {
  let shape = SHAPES[field]
  for (let depth = 0; depth < keys.length && typeof shape === "object"; depth++) shape = shape.mapOf
  return shape
}

function valueOf(shape: Shape, standing: ReadonlyArray<Event>, path: ReadonlyArray<string>): unknown {
  const here = standing.filter((event) => startsWith(event.path, path))
  const keys = [...new Set(here.map((event) => event.path[path.length] ?? ""))].toSorted()
  const values = here.map(({ value }) => value)
  if (typeof shape === "object")
    return Object.fromEntries(keys.map((key) => [key, valueOf(shape.mapOf, here, [...path, key])]))
  switch (shape) {
    case "counter":
      return values.reduce((sum, value) => sum + value, 0)
    case "flag":
      return here.length > 0
    case "last":
      return here.toSorted((a, b) => a.of.time - b.of.time).at(-1)?.value
    case "several":
      return [...new Set(values)].toSorted((a, b) => a - b)
    case "set":
      return keys
  }
}
