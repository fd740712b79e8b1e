// oxlint-disable no-underscore-dangle -- `_zod` is the name that Zod chose
import { NESTING_DEPTH_MAX, type ValueForm, NO_VALUES } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import {
  runCustomSchemaCheck,
  type SchemaCheckSkippedCallback,
  type ValidationResult,
  type ArgumentValidator,
} from "./validator.ts"
import { isEqualData } from "../values.ts"

/** The internals of a Zod 4 schema, as `zod/v4/core` describes them for library authors. */
interface Zod extends StandardSchemaV1 {
  readonly _zod: {
    readonly def: Definition
    readonly constr: new (def: Definition) => Zod
    readonly bag: { readonly Class?: unknown }
    readonly innerType?: Zod
    run: Run
  }
}

interface Definition {
  readonly [name: string]: unknown
  readonly type: string
  readonly checks?: ReadonlyArray<Check>
}

interface Check {
  readonly _zod: {
    readonly def: { readonly check: string; readonly fn?: unknown }
    readonly onattach: ReadonlyArray<unknown>
    readonly check: (payload: Payload) => unknown
  }
}

interface Payload {
  value: unknown
  readonly issues: Array<unknown>
}

type Run = (payload: Payload, context: object) => Payload

/** Whether the value is a Zod 4 schema. */
export function isZod(value: unknown): value is Zod {
  return typeof value === "object" && value !== null && "_zod" in value && "~standard" in value
}

/** Creates a validator from a copy of the schema without its transforms and asynchronous checks. */
export function zodValidator(
  schema: Zod,
  onSkip: SchemaCheckSkippedCallback,
  form: ValueForm,
): ArgumentValidator {
  const outputs = new OutputSchemas(onSkip, form)
  const { validate } = outputs.of(schema, [])["~standard"]
  return {
    validate: (value) => validate(value) as ValidationResult, // the copy is synchronous
    gaps: [...new Set(outputs.gaps)],
  }
}

/** Whether the schema has no transform, coercion, default or asynchronous check. */
export function zodOnlyChecks(schema: Zod): boolean {
  const outputs = new OutputSchemas(() => undefined)
  outputs.of(schema, [])
  return outputs.gaps.length === 0 && !outputs.replacesValues
}

/**
 * The kinds of Zod schema that combine several member schemas: a union selects a member according to the
 * input, and an intersection merges the members' outputs. If a member transforms its input, a replica cannot
 * validate the combined result, because the replica receives only the transformed value.
 */
const CHOOSING: ReadonlySet<string> = new Set(["union", "intersection"])
const TRANSFORMING: ReadonlySet<string> = new Set(["transform", "success", "promise", "function"])
const REPLACING: ReadonlySet<string> = new Set(["default", "prefault", "catch"])
const SCHEMAS_MAX = 10_000

type Path = ReadonlyArray<string>

/**
 * Converts a Zod schema into one that validates the original schema's output. The derived schema accepts
 * every value that the original can produce, and applies no transforms.
 */
class OutputSchemas {
  readonly gaps: Array<string> = []
  replacesValues = false
  readonly #onSkip: SchemaCheckSkippedCallback
  /**
   * Maps each schema whose conversion is in progress to a placeholder for its result. A recursive schema that
   * refers to itself gets the placeholder.
   */
  readonly #open = new Map<Zod, Zod>()
  readonly #form: ValueForm
  #count = 0

  constructor(onSkip: SchemaCheckSkippedCallback, form = NO_VALUES.wire) {
    this.#onSkip = onSkip
    this.#form = form
  }

  of(schema: Zod, path: Path): Zod {
    const open = this.#open.get(schema)
    if (open !== undefined) return open
    if (this.#open.size > NESTING_DEPTH_MAX || ++this.#count > SCHEMAS_MAX)
      return this.#skip(schema, "the remaining parts of a schema that is too large or too deeply nested", [])
    this.#open.set(
      schema,
      withRun(schema, (payload, context) => derived._zod.run(payload, context)),
    )
    const derived: Zod = this.#derive(schema, path)
    this.#open.delete(schema)
    return derived
  }

  #derive(schema: Zod, path: Path): Zod {
    const { def, bag } = schema._zod
    const { type, checks = [] } = def
    this.replacesValues ||= REPLACING.has(type) || def["coerce"] === true
    const overwrite = checks.findLastIndex((check) => check._zod.def.check === "overwrite")
    const isPlainString = type === "string" && def["format"] === undefined
    if (TRANSFORMING.has(type) || (overwrite >= 0 && !isPlainString))
      return this.#skip(schema, "a transform", path)
    if (overwrite >= 0) this.#note("a transform", path)
    if (bag.Class === Buffer)
      return this.#skip(
        schema,
        "a check that the argument is a Buffer (earlier clients send a Buffer as a plain Uint8Array)",
        path,
      )
    if (isAsync(def["fn"])) return this.#skip(schema, "an asynchronous check", path)
    const gapsBefore = this.gaps.length
    const parts = this.#parts(schema, path)
    if (CHOOSING.has(type) && this.gaps.length > gapsBefore) return this.#skip(schema, `the ${type}`, path)
    const kept = checks.slice(overwrite + 1).flatMap((check) => this.#check(check, path))
    const derived = copy(schema, { ...parts, checks: kept })
    return type === "default" ? acceptingDefault(derived, this.#form) : derived
  }

  /**
   * Converts the schemas and callbacks nested in a Zod schema's definition. Returns the definition properties
   * that must be replaced with the converted versions.
   */
  #parts({ _zod: { def, innerType } }: Zod, path: Path): Partial<Definition> {
    const { type, in: input, out, fn } = def
    if (type === "pipe" && isZod(input) && isZod(out)) {
      const skipped = this.#skip(input, "a transform", path)
      return { in: skipped, out: this.of(out, path), transform: (value: unknown) => value }
    }
    if (type === "lazy" && innerType !== undefined) {
      const inner = this.of(innerType, path)
      return { getter: () => inner, _cachedInner: inner }
    }
    if (type === "custom" && typeof fn === "function") {
      const tolerant = (value: unknown): unknown => {
        let isSkipped = false
        const onSkip: SchemaCheckSkippedCallback = (reason) => {
          isSkipped = true
          this.#onSkip(reason)
        }
        return runCustomSchemaCheck((): unknown => fn(value), onSkip) ?? isSkipped
      }
      return { fn: tolerant }
    }
    const parts: Record<string, unknown> = {}
    for (const name of Object.keys(def)) {
      if (name === "checks" || name === "defaultValue") continue
      const part = def[name]
      if (isZod(part)) parts[name] = this.of(part, path)
      else if (Array.isArray(part) && part.every(isZod)) parts[name] = part.map((item) => this.of(item, path))
      else if (name === "shape") {
        const fields = Object.entries(part as Record<string, Zod>) // an object schema's shape
        parts[name] = Object.fromEntries(fields.map(([key, field]) => [key, this.of(field, [...path, key])]))
      }
    }
    return parts
  }

  #check(original: Check, path: Path): ReadonlyArray<Check> {
    const { def } = original._zod
    if (def.check !== "custom") return [original]
    if (isAsync(def.fn)) {
      this.#note("an asynchronous check", path)
      return []
    }
    const check = (payload: Payload): unknown =>
      runCustomSchemaCheck(() => original._zod.check(payload), this.#onSkip)
    return [{ _zod: { def, onattach: [], check } }]
  }

  #skip(schema: Zod, gap: string, path: Path): Zod {
    this.#note(gap, path)
    return withRun(schema, (payload) => payload)
  }

  #note(gap: string, path: Path): void {
    this.gaps.push(path.length === 0 ? gap : `${gap} at .${path.join(".")}`)
  }
}

/**
 * Makes the schema accept its own default. Zod does not validate defaults, so `z.string().min(1).default("")`
 * can output `""`.
 */
function acceptingDefault(schema: Zod, form: ValueForm): Zod {
  return withRun(schema, (payload, context) => {
    const { value } = payload
    const result = schema._zod.run(payload, context)
    const isDefault = result.issues.length > 0 && isEqualData(value, schema._zod.def["defaultValue"], form)
    return isDefault ? { value, issues: [] } : result
  })
}

function withRun(schema: Zod, run: Run): Zod {
  const made = copy(schema, {})
  made._zod.run = run
  return made
}

/**
 * Copies a schema with changes to its definition. Uses descriptors, because `defaultValue` must remain a
 * getter.
 */
function copy({ _zod: { def, constr } }: Zod, changes: Partial<Definition>): Zod {
  const descriptors = {
    ...Object.getOwnPropertyDescriptors(def),
    ...Object.getOwnPropertyDescriptors(changes),
  }
  return new constr(Object.defineProperties({ type: def.type }, descriptors))
}

function isAsync(value: unknown): boolean {
  return typeof value === "function" && value.constructor.name === "AsyncFunction"
}
