import { format } from "node:util"
import { AsyncLocalStorage } from "node:async_hooks"
import v8 from "node:v8" // Deno lacks the named export `promiseHooks`, which callers do not need
import { printableLines } from "@lockstep/core"
import { mainGlobal } from "./realm.ts"

export type UserCodeKind =
  | "command"
  | "query"
  | "handler"
  | "constructor"
  | "schema"
  | "migration"
  | "workflow"
  | "condition"
  | "effect"

/** Names a piece of user code. */
export interface UserCode {
  readonly kind: UserCodeKind
  /** The actor type. */
  readonly type: string
  /** The actor's key. Undefined for code that does not depend on it: schemas, migrations and most constructors. */
  readonly key: string | undefined
  /** The method. Undefined for constructors and migrations. */
  readonly member: string | undefined
}

/**
 * The owner of the promises, timers and callbacks that user code begins. A _stray error_ is a rejection that nothing
 * handles, or an exception from a callback. One that stems from a scope goes to that scope, and Node never sees it.
 */
export interface AsyncScope {
  /** Undefined if many calls share the scope. */
  readonly code: UserCode | undefined
  /** True if the scope may have begun before promises were marked with their owners. */
  readonly isUnmarked?: boolean
  /** True while the batch that shares the scope is running. The engine's own work then runs in the scope too. */
  readonly coversEngine?: () => boolean
  /** Called outside every scope. */
  onStray(error: unknown): void
}

/** Receives a stray error that fails no call. `target` names its origin, and `error.cause` is the stray error. */
export type StrayErrorListener = (stray: { readonly target: string; readonly error: Error }) => void

/** Calls `code` in a scope of its own. Entering a scope takes about 300 ns. */
export function runInScope<Result>(scope: AsyncScope, code: () => Result): Result {
  const outer = supervision
  intercept()
  markPromises()
  supervision = undefined
  try {
    return shared.storage.run(scope, code)
  } finally {
    supervision = outer
  }
}

export function currentScope(): AsyncScope | undefined {
  return shared.storage.getStore()
}

/**
 * Calls `work`, and reports the stray errors of the user code that it enters. Only the first few calls get scopes of
 * their own, and the others share one, so that a large batch pays almost nothing for each call. Once a shared scope
 * has had an error, all calls in this process get their own. After a large batch, all calls of the next one share.
 */
export function supervise<Result>(listener: StrayErrorListener, work: () => Result): Result {
  const outer = supervision
  const own: Supervision = { listener, calls: 0, shared: undefined }
  supervision = own
  try {
    return work()
  } finally {
    supervision = outer
    if (own.calls > 0) isBatching = own.calls > namedMax
    if (own.shared !== undefined) leaveScope(own.shared)
  }
}

/**
 * Prints the stray errors of the constructors and migrations that run outside {@link supervise}, as when a class is
 * checked or an actor is inspected.
 */
export function superviseProcess(): void {
  isProcessSupervised = true
}

/** Gives each call in this process a scope of its own from now on, so that all work can be traced to its call. */
export function nameEveryCall(): void {
  namedMax = Infinity
  isBatching = false
}

/** The way back from a scope. */
interface ScopeEntry {
  readonly outer: AsyncScope | undefined
}

/** Enters a scope for one call, if it needs one. Pass the result to {@link leaveScope} after the call. */
export function enterScopeOf(site: UserCode): ScopeEntry | undefined {
  // Most calls of a batch end here. V8 inlines this function, and its caller, only while they are short.
  if (supervision?.shared === undefined) return enterNewScope(site)
  supervision.calls++
  return undefined
}

function enterNewScope(site: UserCode): ScopeEntry | undefined {
  if (supervision === undefined) {
    const isLoading = isProcessSupervised && (site.kind === "constructor" || site.kind === "migration")
    return isLoading ? enter(reportingScopeOf(nameOf(site), print)) : undefined
  }
  const isNamed = ++supervision.calls <= namedMax && !isBatching
  if (isNamed) return enter(reportingScopeOf(nameOf(site), supervision.listener))
  // A nested call would take the shared scope away with its caller's.
  if (currentScope()?.code === undefined) supervision.shared = enter(sharedScopeOf(supervision))
  return undefined
}

function sharedScopeOf(batch: Supervision): AsyncScope {
  return { ...reportingScopeOf(undefined, batch.listener), coversEngine: () => supervision === batch }
}

export function leaveScope({ outer }: ScopeEntry): void {
  shared.storage.enterWith(outer)
}

/** Copies the names of a site, which may be getters. */
export function nameOf({ kind, type, key, member }: UserCode): UserCode {
  return { kind, type, key, member }
}

/** Returns a scope that only reports its stray errors. */
export function reportingScopeOf(code: UserCode | undefined, listener: StrayErrorListener): AsyncScope {
  return {
    code,
    isUnmarked: shared.owners === undefined,
    onStray(cause) {
      if (code === undefined) nameEveryCall()
      const target = code === undefined ? "a call" : `${code.type}/${code.member ?? code.kind}`
      const origin = code === undefined ? "one of many calls in a batch" : `the ${code.kind} ${target}`
      const message = `work that ${origin} left behind has failed, and nothing handled the error. No result has changed. Await each promise, or catch its error`
      // The error has no stack, which would show only this file.
      listener({ target, error: Object.assign(new Error(message, { cause }), { stack: message }) })
    },
  }
}

function enter(scope: AsyncScope): ScopeEntry {
  const outer = currentScope()
  intercept()
  shared.storage.enterWith(scope)
  return { outer }
}

const print: StrayErrorListener = ({ error }) =>
  console.error(printableLines(format("%s", error.message, error.cause)))

/**
 * Takes the stray errors of scopes out of the process's events. A listener could not do that: it would hide them from
 * no other listener, and would keep all other errors from ending the process.
 */
function intercept(): void {
  if (shared.isIntercepting) return
  shared.isIntercepting = true
  const { process } = mainGlobal()
  const emit = Reflect.get(process, "emit")
  Reflect.set(process, "emit", function (this: unknown, ...args: Array<unknown>): boolean {
    const [event, error, origin] = args
    const isException = event === "uncaughtException" && origin !== "unhandledRejection"
    const scope =
      event === "unhandledRejection" ? ownerOf(Object(origin)) : isException ? currentScope() : undefined
    if (scope === undefined) return Reflect.apply(emit, this, args)
    shared.storage.run(undefined, () => void Promise.resolve().then(() => scope.onStray(error)))
    return true
  })
}

/**
 * Node reports a rejection in the scope that has rejected the promise, which may be that of a shared socket. So each
 * promise is marked with its owner, once code that may do I/O has run. That costs a promise about 75 ns.
 */
function markPromises(): void {
  if (shared.owners !== undefined) return
  const owners = (shared.owners = new WeakMap())
  v8.promiseHooks.onInit((promise) => {
    const scope = currentScope()
    if (scope !== undefined) owners.set(promise, scope)
  })
}

function ownerOf(rejected: object): AsyncScope | undefined {
  const scope = currentScope()
  return shared.owners?.get(rejected) ?? (scope?.isUnmarked === true ? scope : undefined)
}

interface Supervision {
  readonly listener: StrayErrorListener
  calls: number
  /** Set once the remaining calls share a scope. */
  shared: ScopeEntry | undefined
}

let supervision: Supervision | undefined
let isProcessSupervised = false
/** The number of calls in one supervision that get scopes of their own. */
let namedMax = 8
/** Whether the last supervision has had more calls than that. */
let isBatching = false

/** The state that all copies of the framework share. Other versions read it too, so fields may only be added. */
interface SharedState {
  readonly storage: AsyncLocalStorage<AsyncScope | undefined>
  isIntercepting: boolean
  owners?: WeakMap<object, AsyncScope>
}

const SHARED = Symbol.for("lockstep/async-scope")
const shared: SharedState = Reflect.get(mainGlobal(), SHARED) ?? {
  storage: new AsyncLocalStorage(),
  isIntercepting: false,
}
Object.defineProperty(mainGlobal(), SHARED, { value: shared, configurable: true })
