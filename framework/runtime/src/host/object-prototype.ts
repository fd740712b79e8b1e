/**
 * Makes it throw to write to the objects that every plain object inherits. Otherwise `(this.scores[game] ??= {})[level]`
 * with the game `"__proto__"` or `"constructor"` changes all actors and the replica itself, and no rollback undoes that.
 * This lasts as long as the process.
 */
export function protectObjectPrototype(): void {
  const { prototype } = Object
  if (!Object.isExtensible(prototype)) return
  for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
    if (typeof value !== "function") continue
    Object.freeze(value)
    // Node's own code reads the descriptor of `constructor`.
    if (name !== "constructor") Object.defineProperty(prototype, name, overridable(name, value))
  }
  Object.preventExtensions(prototype)
}

/** A read-only property would also forbid an ordinary object's own `toString`. This setter refuses only the prototype. */
function overridable(name: string, method: unknown): PropertyDescriptor {
  return {
    get: () => method,
    set(this: object, value: unknown): void {
      if (this === Object.prototype)
        throw new TypeError(`Object.prototype.${name} must not change: keep callers' keys in a Map`)
      Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true })
    },
  }
}
