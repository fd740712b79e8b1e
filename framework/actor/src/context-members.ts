import type { ActorContext } from "./actor-context.ts"
import { descriptorOf } from "./method-metadata.ts"

// User code destructures and spreads its context, which the instance of a class does not survive. It therefore gets
// a stand-in, whose members are its own and whose methods are bound.

export const COMMAND_CONTEXT_MEMBERS: ReadonlyArray<string> = Object.keys({
  now: true,
  seq: true,
  key: true,
  caller: true,
  callerName: true,
  id: true,
  random: true,
  uuid: true,
  log: true,
  missed: true,
  send: true,
  call: true,
  cancel: true,
  emit: true,
  delete: true,
  inject: true,
} satisfies Record<keyof ActorContext, true>)

/** Returns the stand-in of a context that serves many calls. It is slow to create, and its use allocates nothing. */
export function withOwnMembers<Context extends object>(
  context: Context,
  names: ReadonlyArray<string>,
): Context {
  const members = names.map((name) => [name, ownMemberOf(context, name)])
  return Object.create(Object.getPrototypeOf(context), Object.fromEntries(members))
}

/** Returns the handler of proxies that stand in for short-lived contexts. They bind a method when it is read. */
export function ownMembersHandler(names: ReadonlyArray<string>): ProxyHandler<object> {
  const members = new Set<string | symbol>(names)
  return {
    get(context, name) {
      const value: unknown = Reflect.get(context, name)
      return typeof value === "function" && members.has(name) ? value.bind(context) : value
    },
    ownKeys: (context) => [...new Set([...names, ...Reflect.ownKeys(context)])],
    getOwnPropertyDescriptor: (context, name) =>
      Reflect.getOwnPropertyDescriptor(context, name) ??
      (members.has(name) ? ownMemberOf(context, name) : undefined),
  }
}

function ownMemberOf(context: object, name: string | symbol): PropertyDescriptor {
  const member = descriptorOf(context, name)
  const own = { enumerable: true, configurable: true }
  const read = member?.get?.bind(context)
  if (read !== undefined) return { ...own, get: () => read() } // V8 has no fast path for a getter that is itself bound
  const value: unknown = member?.value
  return { ...own, writable: true, value: typeof value === "function" ? value.bind(context) : value }
}
