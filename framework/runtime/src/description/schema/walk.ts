import type { ValueClasses } from "@lockstep/core"
import type { JsonSchema } from "../api.ts"
import { ANY, coercing, optional } from "./forms.ts"

/** The state of the conversion of one schema to a JSON Schema. The conversion describes the schema's input. */
export class SchemaWalk {
  /** Whether replicas check a value fully only if they run the whole schema, as they must for a transform. */
  needsWholeSchema = false
  isAsynchronous = false
  /** Whether the JSON Schema admits any value in place of a part that could not be converted. */
  isIncomplete = false
  /** Whether the schema's output may lack a part of the input that the JSON Schema declares. */
  mayHideInput = false
  /** The default for an object's undeclared fields. */
  others: "closed" | "open"
  readonly values: ValueClasses
  readonly #subject: "argument" | "result"
  readonly #definitions: Record<string, JsonSchema> = {}
  /** The nodes under conversion, each with its name in `$defs` once it has turned out to be recursive. */
  readonly #open = new Map<object, string | undefined>()
  #nodes = 0
  #names = 0

  constructor(subject: "argument" | "result", values: ValueClasses) {
    this.values = values
    this.#subject = subject
    this.others = subject === "argument" ? "closed" : "open"
  }

  /** Converts one node. A node within itself becomes a reference, and an endless schema is cut off. */
  visit(node: object, convert: () => JsonSchema): JsonSchema {
    if (this.#open.has(node)) {
      const name = this.#open.get(node) ?? `Node${++this.#names}`
      this.#open.set(node, name)
      return { $ref: `#/$defs/${name}` }
    }
    if (this.#open.size > DEPTH_MAX || ++this.#nodes > NODES_MAX) {
      this.needsWholeSchema = this.isIncomplete = true // the rest may transform
      return ANY
    }
    this.#open.set(node, undefined)
    const schema = convert()
    const name = this.#open.get(node)
    this.#open.delete(node)
    if (name === undefined) return schema
    this.#definitions[name] = schema
    return { $ref: `#/$defs/${name}` }
  }

  /** Converts the members of an intersection, each of which must admit the fields of the others. */
  intersection(convert: () => ReadonlyArray<JsonSchema>): JsonSchema {
    const { others } = this
    this.others = "open"
    const allOf = convert()
    this.others = others
    return { allOf }
  }

  /** Describes a part that replaces a missing or invalid value. A method's result has its declared type anyway. */
  withFallback(schema: JsonSchema): JsonSchema {
    return this.#subject === "argument" ? coercing(optional(schema)) : schema
  }

  /** Records a transform. `run` is its function, if the library shows it. */
  noteTransform(run?: unknown): void {
    this.needsWholeSchema = this.mayHideInput = true
    this.noteCallback(run)
  }

  noteCallback(run: unknown): void {
    if (typeof run === "function" && run.constructor.name === "AsyncFunction") this.isAsynchronous = true
  }

  /** Adds the definitions of the recursive nodes to the root. */
  finish(root: JsonSchema): JsonSchema {
    return this.#names === 0 ? root : { ...root, $defs: this.#definitions }
  }
}

const DEPTH_MAX = 64
const NODES_MAX = 10_000
