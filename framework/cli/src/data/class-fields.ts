import { decode, OpaqueValue } from "@lockstep/core"
import { executorsOf } from "@lockstep/replication"
import type { ClassShape } from "@lockstep/runtime"
import type { JsonDialect } from "@lockstep/runtime/dynamic"
import { BadValue, describeType, type Fields, quoted, sampleOf, typeOf } from "./value.ts"
import { converted } from "./value-text.ts"

/** The fields of a class, as its replicas or an archive describe them. */
export class ClassFields {
  readonly name: string
  readonly version: number
  /** Whether the class's mode merges concurrent writes. Its actors then have no version. */
  readonly merges: boolean
  readonly hasCounters: boolean
  /** In a mode that merges: the values of the fields that were never written. */
  readonly unwritten: Fields = {}
  readonly dialect: JsonDialect
  /** For each field whose instance may be given as its data alone, the initial one. */
  readonly samples = new Map<string, OpaqueValue>()
  /** The fields that are tables in a new actor. */
  readonly tables: ReadonlyArray<string>
  readonly #fields: FieldTypes = new Map()

  constructor({ type: name, version, fields, values }: ClassShape, mode: string) {
    this.name = name
    this.version = version
    this.dialect = values ? "values" : "plain"
    this.merges = executorsOf(mode) === "any"
    this.hasCounters = this.merges && fields.some(({ type }) => type?.endsWith("PNCounter"))
    const byPath = new Map<string, FieldTypes>()
    for (const { path, type = "", initial, wire = initial } of fields) {
      const [crdt = ""] = type.split(" ")
      const value =
        wire === undefined ? structuredClone(EMPTY_CRDTS.get(crdt)) : decode(Buffer.from(wire, "base64"))
      if (this.merges && (wire !== undefined || EMPTY_CRDTS.has(crdt))) this.unwritten[path] = value
      const sample = sampleOf(value)
      if (sample !== undefined) this.samples.set(path, sample)
      const own = !this.merges
        ? type || undefined
        : crdt === "PNCounter"
          ? "integer"
          : typeOf(this.unwritten[path])
      const dot = path.lastIndexOf(".")
      const parent = dot < 0 ? undefined : byPath.get(path.slice(0, dot))
      const inner: FieldTypes = new Map()
      byPath.set(path, inner)
      ;(parent ?? this.#fields).set(parent ? path.slice(dot + 1) : path, { type: own, inner })
    }
    this.tables = this.names.filter((field) => this.typeOf(field) === "Table")
  }

  get names(): ReadonlyArray<string> {
    return [...this.#fields.keys()]
  }

  /** Returns the type of the field's initial value. Undefined if that is null or undefined. */
  typeOf(name: string): string | undefined {
    return this.#fields.get(name)?.type
  }

  /** Converts plain JSON to the fields' types in place, such as an array to a Set, and checks the result. */
  conform(fields: Fields, extent: Extent): void {
    for (const name in fields) {
      const type = this.typeOf(name)
      if (type === undefined) continue
      const sample = this.samples.get(name)
      if (fields[name] === undefined) Reflect.deleteProperty(fields, name)
      else if (sample !== undefined && typeOf(fields[name]) === typeOf(sample.data))
        fields[name] = new OpaqueValue(sample.name, fields[name])
      else fields[name] = converted(fields[name], type, name)
    }
    const problem = this.problemOf(fields, extent)
    if (problem !== undefined) throw new BadValue(problem)
  }

  /** Describes the first point in which the fields differ from a new actor's, by name or by type. */
  problemOf(fields: Fields, extent: Extent): string | undefined {
    for (const name in fields)
      if (!this.#fields.has(name))
        return `${this.name} has no field ${quoted(name)}, only ${this.names.join(", ")}`
    return typeProblemOf(this.#fields, fields, extent, "")
  }
}

/** Whether fields are an actor's whole state, or only some of it. */
export type Extent = "whole" | "some"

type FieldTypes = Map<string, { readonly type: string | undefined; readonly inner: FieldTypes }>

const EMPTY_CRDTS = new Map<string, unknown>([
  ["PNCounter", 0],
  ["EWFlag", false],
  ["LWWRegister", undefined],
  ["MVRegister", []],
  ["ORSet", new Set()],
  ["ORMap", new Map()],
  ["YDoc", []],
])

function typeProblemOf(types: FieldTypes, fields: Fields, extent: Extent, path: string): string | undefined {
  for (const [name, { type, inner }] of types) {
    if (!Object.hasOwn(fields, name)) {
      if (extent === "some") continue
      return `${path}${name} is missing${path === "" ? '. A row with a "version" is a whole actor' : ""}`
    }
    const value = fields[name]
    const fits =
      type === "integer" ? typeof value === "bigint" || Number.isSafeInteger(value) : typeOf(value) === type
    if (type !== undefined && !fits && !(type === "Uint8Array" && value instanceof Uint8Array))
      return `${path}${name} must be ${describeType(type)}, but is ${describeType(typeOf(value) ?? String(value))}`
    if (inner.size === 0) continue
    const problem = typeProblemOf(inner, value as Fields, "whole", `${path}${name}.`) // its type is Object
    if (problem !== undefined) return problem
  }
  return undefined
}

/** Returns the one of `names` that `wanted` stands for, as `wallet` does for `shop/Wallet`. */
export function findClassName(names: ReadonlyArray<string>, wanted: string): string | undefined {
  if (names.includes(wanted)) return wanted
  const similar = names.filter((name) => `/${name}`.toLowerCase().endsWith(`/${wanted.toLowerCase()}`))
  return similar.length === 1 ? similar[0] : undefined
}

export function missingClassText(names: ReadonlyArray<string>, wanted: string): string {
  return `there is no class ${quoted(wanted)}, only ${names.join(", ")}`
}
