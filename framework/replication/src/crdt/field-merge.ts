import { Unsupported } from "@lockstep/core"
import { assignCounter, hasIncrements, totalOf } from "./counter-reset.ts"
import { APPLY_UPDATES_SYMBOL, isCrdt, NODE_REF_SYMBOL } from "./crdt.ts"
import { hasContent } from "./deletion.ts"
import type { DocumentDraft, NodeRef } from "./draft.ts"
import { latestAssignmentOf } from "./leaf-node.ts"
import { type MapNode, nodeName } from "./map-node.ts"
import { NodeKind } from "./node-kind.ts"
import { type FieldType, fieldTypeName, fieldTypeOf } from "./stored-fields.ts"

/**
 * Merges plain values into an actor's document, as an import does. It writes only what differs, so a repetition on the
 * resulting state writes nothing. Without `overwrite`, it only fills places that hold no value.
 */
export class FieldMerge {
  readonly isNew: boolean
  /** Whether a place has kept another value. */
  hasKept = false
  readonly #draft: DocumentDraft
  readonly #before: MapNode
  readonly #overwrite: boolean

  constructor(draft: DocumentDraft, { overwrite }: { readonly overwrite: boolean }) {
    this.#draft = draft
    this.#before = draft.places
    this.#overwrite = overwrite
    this.isNew = !hasContent(draft.places)
  }

  get hasChanged(): boolean {
    return this.#draft.places !== this.#before
  }

  /** Merges a value in the form of `exportedFieldsOf` into a CRDT field. Throws Unsupported. */
  intoField(field: unknown, value: unknown, name: string): void {
    if (!isCrdt(field)) throw new Unsupported(name, "is not a field of the class")
    const apply = field[APPLY_UPDATES_SYMBOL]?.bind(field)
    if (apply === undefined) return this.#into(field[NODE_REF_SYMBOL], fieldTypeOf(field), value, name)
    try {
      apply(value as ReadonlyArray<Uint8Array>) // anything else throws
    } catch {
      throw new Unsupported(name, "must be an array of Yjs updates")
    }
  }

  /** Whether a register must be assigned this value. */
  assigns(ref: NodeRef, value: unknown, path: string): boolean {
    const latest = latestAssignmentOf(ref.leaf.all)
    return latest === undefined || (!this.#holds(latest.value, value, path) && this.#replaces())
  }

  #into(ref: NodeRef, type: FieldType, value: unknown, path: string): void {
    const fail = (form: string): never => {
      throw new Unsupported(path, `must be ${form} (${fieldTypeName(type)})`)
    }
    switch (type[0]) {
      case NodeKind.Counter:
        if (typeof value === "bigint" || (typeof value === "number" && Number.isSafeInteger(value)))
          return this.#intoCounter(ref, BigInt(value))
        return fail("an integer")
      case NodeKind.Flag:
        if (typeof value !== "boolean") return fail("true or false")
        if (value && ref.node === undefined) ref.assign("")
        else if (!value && ref.node !== undefined && this.#replaces()) ref.clear()
        return
      case NodeKind.LastWrite:
        if (value === undefined && ref.isField && ref.node === undefined) return
        if (this.assigns(ref, value, path)) ref.assign(this.#draft.codec.encodeValue(value, path))
        return
      case NodeKind.MultiValue:
        // Only concurrent writes can leave several values.
        if (Array.isArray(value) && value.length <= 1) return this.#intoMultiValue(ref, value, path)
        return fail("an array of at most one value")
      default: {
        const isSet = type[1] === NodeKind.Flag
        const entries =
          entriesOf(value, { isSet }) ?? fail(isSet ? "a Set or an array" : "a Map or an object")
        return this.#intoMap(ref, type.slice(1), entries, path)
      }
    }
  }

  #intoCounter(ref: NodeRef, value: bigint): void {
    if (!hasIncrements(ref) || (totalOf(ref) !== value && this.#replaces())) assignCounter(ref, value)
  }

  #intoMultiValue(ref: NodeRef, values: ReadonlyArray<unknown>, path: string): void {
    const [text] = values.map((value) => this.#draft.codec.encodeValue(value, path))
    const { all } = ref.leaf
    if (
      all.length > 0 &&
      (all.every(({ value }) => text !== undefined && this.#holds(value, values[0], path)) ||
        !this.#replaces())
    )
      return
    if (text === undefined) ref.clear()
    else ref.assign(text)
  }

  #intoMap(ref: NodeRef, type: FieldType, entries: Entries, path: string): void {
    const [kind = NodeKind.Flag] = type
    const others = new Set(this.#overwrite ? ref.namesOf(kind) : [])
    for (const [key, value] of entries) {
      const name = nodeName(kind, this.#draft.codec.encodeKey(key, path))
      others.delete(name)
      this.#into(ref.child(name), type, value, `a value of ${path}`)
    }
    for (const name of others) ref.child(name).clear()
  }

  #holds(stored: bigint | string, value: unknown, path: string): boolean {
    const { codec } = this.#draft
    return codec.isEquivalent(codec.decode(String(stored)), value, path)
  }

  /** Decides about a place that holds another value. */
  #replaces(): boolean {
    this.hasKept ||= !this.#overwrite
    return this.#overwrite
  }
}

type Entries = Iterable<readonly [unknown, unknown]>

/** A set is stored as a map of flags. */
function entriesOf(value: unknown, { isSet }: { readonly isSet: boolean }): Entries | undefined {
  if (value instanceof Map) return value
  if (value instanceof Set || Array.isArray(value))
    return isSet ? [...value].map((item) => [item, true]) : undefined
  const isPlain =
    typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype
  return isPlain ? Object.entries(value) : undefined
}
