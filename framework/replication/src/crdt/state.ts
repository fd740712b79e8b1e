import type { ActorDefinition, ConvergingState } from "@lockstep/actor"
import { digest, encode, Unsupported } from "@lockstep/core"
import { encodeChanges } from "./change.ts"
import { bind, type Converging, isConverging, SITE } from "./converging.ts"
import { textOf, valueOf } from "./text.ts"
import { Document } from "./document.ts"
import { type CallKind, Draft, Site } from "./draft.ts"
import { checkStoredFields, checkStoredType, type FieldType, typeName, typeOf } from "./stored-fields.ts"
import { checkConvergingFields, checkLastWrittenFields } from "./fields.ts"
import { Kind } from "./kind.ts"
import { latestOf } from "./parts.ts"
import { keyOf, kindOf, type PlaceName, placeName } from "./places.ts"

/** State handling for actors whose fields are CRDTs, under `crdt()`. */
export const convergingFields: ConvergingState = {
  checkFields: checkConvergingFields,
  checkStored: checkStoredFields,
  describeField: (initial) => ({ type: typeName(typeOf(initial as Converging)) }), // checkFields has passed
  wake(definition, row, writer) {
    const draft = draftOfRow(row, writer)
    const actor = new definition.actorClass() as Fields // true of any object
    const layout = layoutOf(definition)
    const fields: Fields = {}
    for (const name of Object.keys(actor)) {
      const value = actor[name]
      if (!isConverging(value)) continue
      let slot = layout.get(name)
      if (slot === undefined) {
        slot = { place: placeName(kindOf(value[SITE].name), textOf(name, "name")), type: typeOf(value) }
        layout.set(name, slot)
      }
      checkStoredType(definition.type, draft.places, slot.place, slot.type)
      bind(value, new Site(draft, slot.place))
      fields[name] = value
    }
    return begin(actor, { draft, settle: () => refuseOthers(actor, fields) })
  },
  endCall,
  changesOf,
  savepoint,
}

/** State handling for actors with plain fields, under `lastWriteWins()`. */
export const lastWrittenFields: ConvergingState = {
  checkFields: checkLastWrittenFields,
  // A field that was never assigned is not stored, so existing actors read the running build's default.
  describeField: (initial) => ({ type: "plain data", default: digest(encode(initial)) }),
  wake(definition, row) {
    const draft = draftOfRow(row)
    const actor = new definition.actorClass()
    const fields = new Map<string, Field>()
    for (const name of new Set([...Object.keys(actor), ...writtenIn(draft)]))
      fields.set(name, new Field(actor, name, siteOf(draft, name)))
    return begin(actor, { draft, settle: () => settleFields(actor, draft, fields) })
  },
  endCall,
  changesOf,
  savepoint,
}

type Fields = Record<string, unknown>

type Layout = Map<string, { readonly place: PlaceName; readonly type: FieldType }>

const LAYOUTS = new WeakMap<ActorDefinition, Layout>()

/** Returns a class's lazily filled cache of each field's node name and type. */
function layoutOf(definition: ActorDefinition): Layout {
  let layout = LAYOUTS.get(definition)
  if (layout === undefined) LAYOUTS.set(definition, (layout = new Map()))
  return layout
}

/**
 * Property key of an actor's {@link DraftBinding}. A WeakMap that grows with every command would slow down
 * garbage collection.
 */
const WORK = Symbol("work")

/** An actor instance's draft, and the step that completes the draft after its commands have run. */
interface Work {
  readonly draft: Draft
  /** Validates the actor's fields and records their changes in the draft. Throws Unsupported. */
  readonly settle: () => void
}

function begin(actor: object, work: Work): object {
  return Object.defineProperty(actor, WORK, { value: work })
}

function draftOfRow(row: Uint8Array | object | undefined, writer?: string): Draft {
  if (row !== undefined && "changes" in row) return row as Draft // from a savepoint
  if (row instanceof Uint8Array) return new Draft(Document.decode(row).fields, writer)
  const document = row as Document | undefined // decoded by the replica
  return new Draft(document?.fields, writer, document?.lineage)
}

function workOf(actor: object): Work {
  return (actor as { [WORK]: Work })[WORK] // set by `attachBinding`
}

function endCall(actor: object, kind: CallKind): void {
  workOf(actor).draft.endCall(kind)
}

function changesOf(actor: object): Uint8Array | Unsupported | undefined {
  if (!(WORK in actor)) return undefined
  const draft = settled(actor)
  if (draft instanceof Unsupported) return draft
  draft.endBatch()
  return draft.changes.size === 0 ? undefined : encodeChanges(draft.changes)
}

function savepoint(actor: object): (() => Draft) | Unsupported {
  const draft = settled(actor)
  return draft instanceof Unsupported ? draft : draft.savepoint()
}

function settled(actor: object): Draft | Unsupported {
  const { draft, settle } = workOf(actor)
  draft.endCall("command")
  try {
    settle()
    return draft.refusal ?? draft
  } catch (cause) {
    if (cause instanceof Unsupported) return cause
    throw cause
  }
}

/**
 * Throws Unsupported if a CRDT field was reassigned or deleted, because that change would exist only on this
 * replica.
 */
function refuseOthers(actor: Fields, fields: Fields): void {
  for (const name of Object.keys(actor))
    if (fields[name] !== actor[name])
      throw new Unsupported(`state.${name}`, "was reassigned. Change a CRDT field only through its methods")
  for (const name in fields)
    if (!Object.hasOwn(actor, name))
      throw new Unsupported(`state.${name}`, "was deleted. Change a CRDT field only through its methods")
}

function siteOf(draft: Draft, name: string): Site {
  return new Site(draft, placeName(Kind.LastWrite, textOf(name, "name")))
}

/**
 * A deleted field is stored as `undefined`, so that the deletion has a timestamp to compare with concurrent
 * assignments.
 */
const DELETED = textOf(undefined, "value")

function writtenIn(draft: Draft): ReadonlyArray<string> {
  return draft.places
    .entries()
    .filter(
      ([name]) =>
        kindOf(name) === Kind.LastWrite && latestOf(new Site(draft, name).parts.all)?.value !== DELETED,
    )
    .map(([name]) => keyOf(name) as string) // a field name
}

/** Records the fields that commands have changed, deleted or added. */
function settleFields(actor: object, draft: Draft, fields: Map<string, Field>): void {
  for (const [name, field] of fields)
    if (field.isIn(actor, name)) field.settle()
    else {
      siteOf(draft, name).assign(DELETED)
      fields.delete(name)
    }
  for (const name of Object.keys(actor)) {
    if (fields.has(name)) continue
    const site = siteOf(draft, name)
    site.assign(textOf(Reflect.get(actor, name), `state.${name}`))
    fields.set(name, new Field(actor, name, site))
  }
}

/**
 * Tracks reads and assignments of a plain actor field. Assigning an equal value still counts as a write,
 * because it may be meant to overwrite a concurrent one.
 */
class Field {
  readonly #site: Site
  readonly #name: string
  #value: unknown
  /** The encoded value as first read, to detect in-place mutation. */
  #read: string | undefined
  #isAssigned = false
  readonly #getter = (): unknown => this.#get()

  constructor(actor: object, name: string, site: Site) {
    this.#site = site
    this.#name = `state.${name}`
    this.#value = Reflect.get(actor, name)
    Reflect.defineProperty(actor, name, {
      enumerable: true,
      configurable: true,
      get: this.#getter,
      set: (value: unknown) => {
        this.#value = value
        this.#isAssigned = true
      },
    })
  }

  /**
   * Whether this tracker's accessor is still on the actor. False once the property was deleted or redefined.
   */
  isIn(actor: object, name: string): boolean {
    return Object.getOwnPropertyDescriptor(actor, name)?.get === this.#getter
  }

  settle(): void {
    if (!this.#isAssigned && this.#read === undefined) return
    const text = textOf(this.#value, this.#name)
    if (this.#isAssigned || text !== this.#read) this.#site.assign(text)
    this.#isAssigned = false
    this.#read = text
  }

  #get(): unknown {
    if (this.#isAssigned || this.#read !== undefined) return this.#value
    const written = latestOf(this.#site.parts.all)
    this.#read = written === undefined ? textOf(this.#value, this.#name) : String(written.value)
    if (written !== undefined) this.#value = valueOf(this.#read)
    return this.#value
  }
}
