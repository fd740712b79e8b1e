import { decodeState, encodeState, tablesIn, type TableSlot, type ValueForm } from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"
import { descriptorOf } from "../method-metadata.ts"
import { rethrowOverflow } from "../values.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The actor whose state conditions read, until its next command. */
export interface WatchedActor {
  /** The real actor, which must not change. */
  readonly current: object
  /** Returns a copy, which all conditions share. Undefined if the state is not data. */
  copy(): object | undefined
}

/**
 * Returns the `this` of a workflow. Commands change the actor while a run waits, so a replay could not see the
 * fields that the first execution saw. Fields are therefore readable only in a condition, whose result is recorded.
 * `read` returns a view or a copy of the actor while a condition runs, and is told which property that will read.
 * `refuse` must throw.
 */
export function createActorView(
  { actorClass, helpers }: ActorDefinition,
  read: (name?: string | symbol) => object | undefined,
  refuse: (problem: string) => never,
): object {
  const refuseChange = (_: object, name: string | symbol): never =>
    refuse(
      `a workflow cannot change this.${String(name)}. Call a command: yield* context.actor(${actorClass.name}, context.key).…`,
    )
  const readAll = (name?: string | symbol): object =>
    read(name) ?? refuse(`a workflow can read \`this\` only in context.until(() => …)`)
  return new Proxy(Object.create(actorClass.prototype), {
    get(prototype, name) {
      const actor = read(name)
      if (actor !== undefined) return Reflect.get(actor, name)
      if (name === "constructor" || (typeof name === "string" && helpers.has(name))) return prototype[name]
      return refuse(
        `a workflow can read this.${String(name)} only in context.until(() => …). To read it now, call a query: yield* context.actor(${actorClass.name}, context.key).…`,
      )
    },
    has: (_, name) => Reflect.has(readAll(), name),
    ownKeys: () => Reflect.ownKeys(readAll()),
    getOwnPropertyDescriptor: (_, name) => Reflect.getOwnPropertyDescriptor(readAll(name), name),
    set: refuseChange,
    defineProperty: refuseChange,
    deleteProperty: refuseChange,
  })
}

/**
 * The `this` of a workflow whose class has #private methods, which reject a proxy. It is a real instance, whose
 * fields and prototype lead to the view.
 */
export class InstanceView {
  readonly self: object
  readonly #view: object
  readonly #initialNames: ReadonlyArray<string>
  #names: ReadonlyArray<string> = []

  constructor(instance: object, view: object) {
    this.self = Object.setPrototypeOf(instance, view)
    this.#view = view
    this.#initialNames = Object.keys(this.self)
    this.#define(this.#initialNames)
  }

  /**
   * Runs the workflow's code, or a condition on `actor`. No trap sees the code delete or define a field of an
   * instance, so the view refuses that afterwards.
   */
  run<Result>(code: () => Result, actor?: object): Result {
    if (actor !== undefined) this.#show(Object.keys(actor))
    try {
      return code()
    } finally {
      const changed = [...this.#names, ...Object.getOwnPropertyNames(this.self)].find(
        (name) => Reflect.getOwnPropertyDescriptor(this.self, name)?.set === undefined,
      )
      if (changed === undefined) this.#show(this.#initialNames)
      else {
        this.#define(this.#initialNames)
        Reflect.deleteProperty(this.#view, changed)
      }
    }
  }

  #show(names: ReadonlyArray<string>): void {
    if (names.length !== this.#names.length || names.some((name, i) => name !== this.#names[i]))
      this.#define(names)
  }

  #define(names: ReadonlyArray<string>): void {
    for (const name of Reflect.ownKeys(this.self)) Reflect.deleteProperty(this.self, name)
    for (const name of (this.#names = names))
      Reflect.defineProperty(this.self, name, {
        get: () => Reflect.get(this.#view, name),
        set: (value) => {
          Reflect.set(this.#view, name, value)
        },
        enumerable: true,
        configurable: true,
      })
  }
}

/** Finds changes in those fields of an object that a condition has read. The other fields cost nothing. */
export class FieldSnapshot {
  readonly #object: object
  readonly #form: ValueForm
  /** All tables of an actor have the same. */
  readonly #binding: TableSlot["binding"]
  readonly #before = new Map<string, Buffer | undefined>()

  constructor(object: object, form: ValueForm) {
    this.#form = form
    this.#object = object
    this.#binding = form.values.tables === "stored" ? tablesIn(object)[0]?.[1].binding : undefined
  }

  /** Call this before the condition reads a property. A getter can reach every field. */
  note(property: string | symbol): void {
    const isGetter = descriptorOf(this.#object, property)?.get !== undefined
    for (const name of Object.keys(this.#object))
      if ((isGetter || name === property) && !this.#before.has(name))
        this.#before.set(name, this.#encode(name))
  }

  /** Returns true if a field has changed. Restores it, because other conditions share the copy of the actor. */
  restoreIfChanged(): boolean {
    let hasChanged = false
    for (const [name, before] of this.#before) {
      if (before === undefined || this.#encode(name)?.equals(before) === true) continue
      const restored = decodeState(before, this.#form.values)
      for (const [, table] of tablesIn(restored)) table.binding = this.#binding
      Object.defineProperties(this.#object, Object.getOwnPropertyDescriptors(restored))
      hasChanged = true
    }
    return hasChanged
  }

  #encode(name: string): Buffer | undefined {
    try {
      return encodeState({ [name]: Reflect.get(this.#object, name) }, this.#form)
    } catch (cause) {
      rethrowOverflow(cause, this.#form)
      return undefined // the field is not data
    }
  }
}
