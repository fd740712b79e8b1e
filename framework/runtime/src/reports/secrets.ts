/** The replica program puts its filter here, because a process may hold two copies of the framework. */
const FILTER = Symbol.for("lockstep.hideSecrets")

/** Returns a text or JSON data without the replica's secrets. Never use it on anything that replicas vote on. */
export function hideSecrets<Value extends string | object>(value: Value): Value {
  const hide: ((text: string) => string) | undefined = Reflect.get(globalThis, FILTER)
  if (hide === undefined) return value
  return JSON.parse(JSON.stringify(value, (_, part) => (typeof part === "string" ? hide(part) : part)))
}
