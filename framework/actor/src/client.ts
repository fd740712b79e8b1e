import { InvalidArgument, ACTOR_KEY_LENGTH_MAX, type ByteSlice, withUnreadKey } from "@lockstep/core"
import { encodeArguments } from "./arguments.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import { checkIdempotencyKey, passedDigestOf, withIdempotencyKey } from "./idempotency.ts"
import type { ParametersWithoutContext } from "./actor-context.ts"
import type { Overloads } from "./signature.ts"
import type { RunHandle } from "./workflow/run-handle.ts"
import type { Steps } from "./workflow/workflow-context.ts"

/**
 * The client-side proxy of one actor: a frozen plain object with the actor's methods. Each method omits the
 * context parameter and returns a promise. The promise of a workflow has the handle of the run that it starts.
 */
export type ActorClient<Instance> = {
  readonly [Name in MethodNames<Instance>]: ClientMethod<Instance[Name]>
}

/**
 * The client-side type of an actor method. On the client, each overload has no context parameter and returns
 * a promise.
 *
 * A method that is already declared in that form keeps its type, including its type parameters. Any other
 * method gets a rewritten type, in which each type parameter is replaced by its constraint. The rewritten
 * type repeats the last overload as a separate signature, so that generic code can recognise the type as a
 * function.
 */
type ClientMethod<Method> = Method extends (...args: infer Args) => infer Result
  ? false extends IsAsDeclared<Overloads<Method>[number]>
    ? EachOverload<Overloads<Method>> & RemoteSignature<Args, Result>
    : Method
  : never

type IsAsDeclared<Signature> = Signature extends [infer Args extends ReadonlyArray<unknown>, infer Result]
  ? [Result] extends [never]
    ? false
    : 0 extends 1 & Result // detects `any`
      ? false
      : [Result, Args["length"]] extends [Promise<unknown>, ParametersWithoutContext<Args>["length"]]
        ? true
        : false
  : false

type EachOverload<Signatures> = Signatures extends [
  [infer Args extends ReadonlyArray<unknown>, infer Result],
  ...infer Rest,
]
  ? RemoteSignature<Args, Result> & EachOverload<Rest>
  : unknown
type RemoteSignature<Args extends ReadonlyArray<unknown>, Result> = (
  ...args: ParametersWithoutContext<Args>
) => Promise<RemoteResult<Result>>

type RemoteResult<Result> = 0 extends 1 & Result // detects `any`
  ? Result
  : Result extends Steps<infer Final>
    ? RunHandle<Final>
    : Awaited<Result>

type MethodNames<Instance> = {
  [Name in keyof Instance & string]: Instance[Name] extends (...args: Array<never>) => unknown ? Name : never
}[keyof Instance & string]

/**
 * Sends one call. `args` is the canonical encoding of the argument array, or of `{ args, key }` for a call
 * with an idempotency key.
 */
type SendCall<Result> = (callee: ActorCallTarget, args: ByteSlice) => Promise<Result>

/** The target of a call: one method of one actor. All calls to that method share this object. */
export interface ActorCallTarget {
  readonly definition: ActorDefinition
  readonly member: ActorMethod
  readonly key: string
}

/**
 * Creates the client-side methods of one actor. Each encodes its arguments and calls `invoke`, and reports
 * errors by rejecting. Throws {@link InvalidArgument} if `key` or `idempotencyKey` is invalid.
 */
export function createClientMethods<Result>(
  definition: ActorDefinition,
  key: string,
  invoke: SendCall<Result>,
  idempotencyKey?: string,
): Readonly<Record<string, (...args: Array<unknown>) => Promise<Result>>> {
  checkActorKey(definition.type, key)
  if (idempotencyKey !== undefined) checkIdempotencyKey(definition.type, idempotencyKey)
  const methods: Record<string, (...args: Array<unknown>) => Promise<Result>> = {}
  for (const member of definition.members.values()) {
    const callee: ActorCallTarget = { definition, member, key }
    const isKeyed = idempotencyKey !== undefined && member.kind === "command"
    const send = (args: ByteSlice, passed: string | undefined): Promise<Result> =>
      invoke(callee, isKeyed ? withIdempotencyKey(member, args, idempotencyKey, passed) : args)
    // An earlier version of the schemas may have accepted the same call.
    const refuse = (cause: unknown): Promise<never> =>
      Promise.reject(isKeyed && cause instanceof InvalidArgument ? withUnreadKey(cause) : cause)
    methods[member.name] = (...given) => {
      try {
        const passed = isKeyed ? passedDigestOf(member, given) : undefined
        const args = encodeArguments(member, given)
        return args instanceof Promise
          ? args.then((later) => send(later, passed), refuse)
          : send(args, passed)
      } catch (cause) {
        return refuse(cause)
      }
    }
  }
  for (const name of definition.helpers)
    if (!IMPLICITLY_CALLED.has(name)) addRejectingStub(methods, name, definition)
  return Object.freeze(methods)
}

/** Throws {@link InvalidArgument} unless `key` is a valid key for an actor. */
export function checkActorKey(type: string, key: unknown): void {
  if (typeof key !== "string" || key.length === 0 || key.length > ACTOR_KEY_LENGTH_MAX || !key.isWellFormed())
    throw new InvalidArgument(
      type,
      `the actor key must be a well-formed string of 1 to ${ACTOR_KEY_LENGTH_MAX} characters, got ${describe(key)}`,
    )
}

/**
 * Names of the methods that JavaScript calls implicitly, such as `then` and `toJSON`. An actor's client proxy
 * normally replaces each undecorated method with a stub that always rejects. Methods with these names get no
 * stub, because the stub would break `await` and `JSON.stringify` on the proxy.
 */
export const IMPLICITLY_CALLED: ReadonlySet<string> = new Set([
  "then",
  "toJSON",
  ...Object.getOwnPropertyNames(Object.prototype),
])

/**
 * Adds a non-enumerable client method that always rejects, in place of an actor method that has neither
 * `@Command()` nor `@Query()`. TypeScript cannot tell which methods are decorated, so such a call compiles
 * and needs a clear error at run time.
 */
function addRejectingStub(methods: object, name: string, { type }: ActorDefinition): void {
  const value = (): Promise<never> =>
    Promise.reject(
      new InvalidArgument(
        `${type}/${name}`,
        "clients cannot call a method without a decorator; add @Command() or @Query() to the method",
      ),
    )
  Object.defineProperty(methods, name, { value })
}

function describe(key: unknown): string {
  return typeof key === "string" ? JSON.stringify(key.slice(0, 80)) : `a ${typeof key}`
}
