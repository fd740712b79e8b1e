import type { Runtime, Session } from "node:inspector"
import type { ActorClass } from "./actor-class.ts"
import { mainGlobal } from "./realm.ts"

/**
 * Tracks mutable module-level variables that actor classes can reach, such as caches and registries. A
 * command must not depend on them, because a freshly started replica would have their initial contents. To
 * detect such a dependency, `"checked"` determinism reruns each command with these variables reset.
 */
export class ModuleVariableTracker {
  readonly #holders: ReadonlyArray<TrackedContainer>

  constructor(classes: Iterable<ActorClass>) {
    this.#holders = [...classes].flatMap((actorClass) => trackedContainersOf(actorClass))
  }

  get hasChanged(): boolean {
    return this.#holders.some((holder) => holder.hasChanged)
  }

  /** Calls `run` with the module state reset to its initial contents, then restores the current contents. */
  withInitialState(run: () => void): void {
    const changed = this.#holders.filter((holder) => holder.hasChanged)
    const now = changed.map((holder) => holder.entries())
    for (const holder of changed) holder.fill(holder.initial)
    try {
      run()
    } finally {
      for (const [i, holder] of changed.entries()) holder.fill(now[i] ?? [])
    }
  }
}

type Entry = readonly [key: unknown, value: unknown]

/** A container with more entries than this is assumed to be a lookup table and is not tracked. */
const ENTRIES_MAX = 10_000

/** A module-level Map, Set, array or plain object, with a snapshot of its initial contents. */
class TrackedContainer {
  readonly initial: ReadonlyArray<Entry>
  readonly #held: Container

  constructor(held: Container) {
    this.#held = held
    this.initial = this.entries()
  }

  get hasChanged(): boolean {
    const now = this.entries()
    if (now.length > ENTRIES_MAX) return false
    return (
      now.length !== this.initial.length ||
      now.some(
        ([key, value], i) => !Object.is(key, this.initial[i]?.[0]) || !Object.is(value, this.initial[i]?.[1]),
      )
    )
  }

  entries(): ReadonlyArray<Entry> {
    const held = this.#held
    return held instanceof Map || held instanceof Set ? [...held.entries()] : Object.entries(held)
  }

  fill(entries: ReadonlyArray<Entry>): void {
    const held = this.#held
    if (held instanceof Map || held instanceof Set) held.clear()
    else {
      if (Array.isArray(held)) held.length = 0
      for (const key of Object.keys(held)) Reflect.deleteProperty(held, key)
    }
    for (const [key, value] of entries)
      if (held instanceof Map) held.set(key, value)
      else if (held instanceof Set) held.add(key)
      else Reflect.set(held, key as string, value) // keys came from Object.entries
  }
}

type Container = Map<unknown, unknown> | Set<unknown> | Record<string, unknown>

const known = new WeakMap<ActorClass, ReadonlyArray<TrackedContainer>>()

function trackedContainersOf(actorClass: ActorClass): ReadonlyArray<TrackedContainer> {
  let holders = known.get(actorClass)
  if (holders === undefined) {
    const held = new Set<Container>()
    for (const scope of scopesOf(actorClass))
      for (const name of Object.keys(scope)) gather(valueOf(scope, name), held)
    holders = [...held].map((container) => new TrackedContainer(container))
    known.set(actorClass, holders)
  }
  return holders
}

/**
 * Reads a module variable. Returns undefined if it is not initialised yet: a program may host classes while
 * their module is loading.
 */
function valueOf(scope: object, name: string): unknown {
  try {
    return Reflect.get(scope, name)
  } catch {
    return undefined
  }
}

/**
 * Adds `value` to `held` if it is a Map, Set, array or plain object, and does the same for the values nested
 * in it. Recursion is needed because a module may keep several caches inside one object.
 */
function gather(value: unknown, held: Set<Container>): void {
  if (held.size >= CONTAINERS_MAX || !isContainer(value) || held.has(value)) return
  held.add(value)
  for (const item of value instanceof Set
    ? value
    : value instanceof Map
      ? value.values()
      : Object.values(value))
    gather(item, held)
}

/** Maximum number of containers tracked per class. A structure with more is assumed to be static data. */
const CONTAINERS_MAX = 100

function isContainer(value: unknown): value is Container {
  if (typeof value !== "object" || value === null) return false
  // Inspecting a Proxy would run the module's code.
  if (process.getBuiltinModule("node:util").types.isProxy(value) || !Object.isExtensible(value)) return false
  if (value instanceof Map || value instanceof Set) return value.size <= ENTRIES_MAX
  const prototype: unknown = Object.getPrototypeOf(value)
  const isPlain = prototype === Object.prototype || Array.isArray(value)
  if (!isPlain || Symbol.toStringTag in value) return false // a module namespace has this tag
  const properties = Object.values(Object.getOwnPropertyDescriptors(value))
  return properties.length <= ENTRIES_MAX && properties.every((property) => "value" in property)
}

/**
 * Returns the closure and module scopes of a class, excluding the global scope. Only the V8 inspector exposes
 * them.
 */
function scopesOf(actorClass: ActorClass): ReadonlyArray<object> {
  const inspector = process.getBuiltinModule("node:inspector")
  const session: Session = new inspector.Session()
  const found: Array<{ readonly object?: object }> = []
  Reflect.set(mainGlobal(), GLOBAL_KEY, { actorClass, found })
  session.connect()
  const propertiesOf = (
    objectId: string | undefined,
    use: (properties: Runtime.GetPropertiesReturnType) => void,
  ): void => {
    if (objectId !== undefined)
      session.post("Runtime.getProperties", { objectId, ownProperties: true }, (_, properties) =>
        use(properties),
      )
  }
  try {
    session.post(
      "Runtime.evaluate",
      { expression: `globalThis[${JSON.stringify(GLOBAL_KEY)}].actorClass` },
      (_, { result }) =>
        propertiesOf(result.objectId, ({ internalProperties = [] }) => {
          const scopes = internalProperties.find(({ name }) => name === "[[Scopes]]")
          propertiesOf(scopes?.value?.objectId, ({ result: all }) => {
            for (const { value } of all)
              if (value?.objectId !== undefined && !/^(Global|Script)/.test(value.description ?? ""))
                session.post("Runtime.callFunctionOn", {
                  objectId: value.objectId,
                  functionDeclaration: `function () { globalThis[${JSON.stringify(GLOBAL_KEY)}].found.push(this) }`,
                })
          })
        }),
    )
  } finally {
    session.disconnect()
    Reflect.deleteProperty(mainGlobal(), GLOBAL_KEY)
  }
  return found.flatMap(({ object }) => object ?? [])
}

const GLOBAL_KEY = "lockstep:scopes"
