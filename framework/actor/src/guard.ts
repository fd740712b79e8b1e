import nodeCrypto from "node:crypto"
import { syncBuiltinESMExports } from "node:module"
import os from "node:os"
import timers from "node:timers"
import { PromiseCounter } from "./promise-counter.ts"
import { localiseStructuredClone, patchProperty, undoPatchesOfEarlierRealm } from "./realm.ts"
import { superviseProcess } from "./async-scope.ts"
import { suspendFakeClock, withoutFakeClock } from "./fake-clock.ts"
import { type TemporalNamespace, UTC_METHODS, utcNowOf, utcArgumentOf, withZone } from "./utc-date.ts"
import {
  type DefaultArguments,
  hasLocales,
  LOCALE_AND_ZONE,
  localeArgument,
  temporalDefaultsOf,
  ZONE_HINT,
} from "./default-locale.ts"

// Replicas vote on the `Nondeterminism` messages in this file. Change these texts only with
// `SEMANTICS_VERSION`.

/**
 * A command called an API whose result can differ between replicas, such as `crypto.randomUUID` or `fetch`. The
 * error is thrown inside the command. The caller receives an ActorError with the code `"Nondeterminism"`,
 * even if the command catches it. The replica's `actor-threw` event has the file and line of the call.
 *
 * Effect: The command fails. Its earlier changes are undone, unless the class has `onError: "keep"`.
 *
 * Remedy: Take time and randomness from the ActorContext. Do I/O in the caller, and pass the result as an
 * argument.
 */
export class Nondeterminism extends Error {
  readonly _tag = "Nondeterminism"
  override readonly name = "Nondeterminism"
  /** The name of the API that was called, such as `Date.now`. */
  readonly call: string

  constructor(call: string, where: string, remedy: string) {
    super(`${where} called ${call}, which differs from replica to replica: ${remedy}`)
    this.call = call
  }
}

/**
 * The replicated sources of `Date` and `Math.random`. Code that has them also gets UTC as its default time zone, and
 * `en-US` as its default locale. For other guarded code, all four throw.
 */
export interface Ambient {
  now(): number
  random(): number
}

/**
 * Makes nondeterministic APIs throw while a command runs, or answers them from its {@link Ambient}. The global
 * functions are replaced by wrappers once per process. Each wrapper checks a module variable, which adds
 * about 10 ns to calls outside commands. The alternatives are slower: AsyncLocalStorage adds 215 ns, and a vm
 * context makes Math 100 times slower.
 */
export const determinismGuard = {
  /** Patches the globals. Idempotent. */
  install(): void {
    if (installed) return
    installed = true
    undoPatchesOfEarlierRealm()
    withoutFakeClock(patchGlobals)
    localiseStructuredClone()
  },

  enter(where: DescribeCommand, sources?: Ambient, rules?: ReadRules): void {
    restoreFakeClock ??= suspendFakeClock() // fakes would hide the wrappers
    if (!guardedPromises.isWatching) guardedPromises.watch()
    running = where
    if (ambient !== sources) ambient = sources
    if (readRules !== rules) readRules = rules
    violation = undefined
  },

  /**
   * Stops guarding the current command. Returns the error for the command's first call to a nondeterministic
   * API, even if the command caught that error. Returns undefined if there was no such call.
   */
  leave(): Nondeterminism | undefined {
    running = undefined
    resumeFakeClock()
    return violation
  },

  /**
   * Calls `run`. If `run` uses a nondeterministic API, returns that error as `violation` instead of failing
   * the current command. Other errors are rethrown.
   */
  tolerate<Result>(run: () => Result): {
    readonly result?: Result
    readonly violation: Nondeterminism | undefined
  } {
    const before = violation
    violation = undefined
    try {
      return { result: run(), violation }
    } catch (cause) {
      if (violation === undefined) throw cause
      return { violation }
    } finally {
      violation = before
    }
  },

  /** Runs code with the guard suspended, whichever copy of the framework has entered it. */
  suspended<Result>(run: () => Result): Result {
    const commands = copies.map((exchange) => exchange(undefined))
    try {
      return run()
    } finally {
      for (const [i, command] of commands.entries()) copies[i]?.(command)
    }
  },

  /** Guards `run` apart from any command that is running. Throws its first violation, even if it has caught that. */
  isolated<Result>(where: DescribeCommand, sources: Ambient, run: () => Result): Result {
    const [outerAmbient, outerViolation, outerRules] = [ambient, violation, readRules]
    const wasClockSuspended = restoreFakeClock !== undefined
    try {
      return this.suspended(() => {
        this.enter(where, sources, () => ({ guardsTemporal: true }))
        const result = this.silently(run)
        if (violation !== undefined) throw violation
        return result
      })
    } finally {
      ambient = outerAmbient
      violation = outerViolation
      readRules = outerRules
      if (!wasClockSuspended) resumeFakeClock()
    }
  },

  /** Interrupts the running command for `run`, which is not guarded, and may enter other commands. */
  nested<Result>(run: () => Result): Result {
    const [outer, outerAmbient, outerViolation, outerRules] = [running, ambient, violation, readRules]
    running = undefined
    try {
      return run()
    } finally {
      running = outer
      ambient = outerAmbient
      violation = outerViolation
      readRules = outerRules
      if (outer !== undefined) restoreFakeClock ??= suspendFakeClock()
    }
  },

  /** Stops guarding a command that will never return, whichever copy of the framework runs it. */
  abandon(): void {
    for (const exchange of copies) exchange(undefined)
    resumeFakeClock()
  },

  /** Runs code with the console muted, for replaying commands that have already logged their output. */
  withoutConsole(run: () => void): void {
    isMuted = true
    try {
      run()
    } finally {
      isMuted = false
    }
  },

  /**
   * Calls `run` and suppresses the output, such as tracing spans, of the methods that `admit` has exempted
   * from the determinism guard. The framework uses this when it runs actor code for its own purposes, for
   * example when it runs a command a second time to check determinism.
   */
  silently<Result>(run: () => Result): Result {
    const before = isSilent
    isSilent = true
    try {
      return run()
    } finally {
      isSilent = before
    }
  },

  /**
   * Exempts the listed methods of `owner` from the determinism guard, so that commands may call these methods
   * even though they use clocks or randomness. The methods' results must not influence the command.
   *
   * While a command or `silently` is running, calls to an exempted method are redirected to the `instead`
   * callback. At other times the original method runs. Exempting a method twice has no further effect.
   */
  admit(owner: object, members: ReadonlyArray<string>, instead: GuardExemptCallHandler): void {
    for (const member of members) {
      const [holder, descriptor] = find(owner, member)
      const original: unknown = descriptor?.value
      if (holder === undefined || descriptor?.configurable !== true || typeof original !== "function")
        continue
      if (exempted.has(original)) continue
      const wrapped = replace(
        holder,
        member,
        (callable) =>
          function (...args) {
            if (running === undefined && !isSilent) return Reflect.apply(callable, this, args)
            return instead({
              self: this,
              args,
              isSilent,
              original: (others = args) => unguarded(() => Reflect.apply(callable, this, others)),
            })
          },
      )
      if (wrapped !== undefined) exempted.add(wrapped)
    }
  },
}

/**
 * Installs the determinism guard. Inside a state machine command, the guard makes `Date`, `Math.random` and `Intl`
 * deterministic, and makes timers, I/O and similar APIs throw.
 *
 * `host` calls this automatically. Call it yourself before importing your actor classes to also cover
 * references that their module captures while loading, such as a saved `Date.now` or a formatter that uses
 * the machine's locale.
 *
 * @example
 * ```ts
 * import { guardProcess } from "lockstep"
 *
 * declare const actorModuleUrl: string
 *
 * guardProcess()
 * const actorModule = await import(actorModuleUrl)
 * ```
 */
export function guardProcess(): void {
  superviseProcess()
  determinismGuard.install()
}

/** Handles a command's call to a method that was exempted from the determinism guard. */
export type GuardExemptCallHandler = (call: {
  readonly self: unknown
  readonly args: ReadonlyArray<unknown>
  /**
   * True if the call must produce no output, such as a tracing span, for example because the command is being
   * run a second time.
   */
  readonly isSilent: boolean
  /**
   * Calls the original method with the determinism guard suspended. If `args` is omitted, passes the
   * arguments of the intercepted call.
   */
  readonly original: (args?: ReadonlyArray<unknown>) => unknown
}) => unknown

const exempted = new WeakSet<object>()
let isSilent = false
let isMuted = false

/** Runs code with the guard suspended. Output-only code, such as logging, may use clocks and timers. */
function unguarded<Result>(run: () => Result): Result {
  const where = running
  running = undefined
  try {
    return run()
  } finally {
    running = where
  }
}

/** Returns a description of the running command. Lazy, because it is needed only for error messages. */
type DescribeCommand = () => string

/** Returns the rules of the running command. Lazy, because few commands need them. */
type ReadRules = () => { readonly guardsTemporal: boolean } | undefined

/** Counts the promises of guarded code. Log lines and spans are written outside the guard. */
export const guardedPromises: PromiseCounter = new PromiseCounter(() => running !== undefined)

let installed = false
let running: DescribeCommand | undefined
/** Valid only while `running` is set. */
let ambient: Ambient | undefined
let readRules: ReadRules | undefined
let violation: Nondeterminism | undefined
let restoreFakeClock: (() => void) | undefined

/**
 * One function for each copy of the framework, which replaces its running command and returns the previous one. A
 * class's mode brings the engine of its own copy, so the host's watchdog may interrupt another copy's command.
 */
const COPIES = Symbol.for("lockstep/guards")
const copies: Array<(next: DescribeCommand | undefined) => DescribeCommand | undefined> =
  Reflect.get(globalThis, COPIES) ?? []
Object.defineProperty(globalThis, COPIES, { value: copies, configurable: true })
copies.push((next) => {
  const previous = running
  running = next
  return previous
})

function resumeFakeClock(): void {
  restoreFakeClock?.()
  restoreFakeClock = undefined
}

function refuse(call: string, remedy: string): never {
  const error = new Nondeterminism(call, running?.() ?? "a command", remedy)
  Error.captureStackTrace(error, refuse)
  violation ??= error // report the first violation
  throw error
}

const CLOCK_HINT = "use context.now"
const RANDOM_HINT = "use context.random() or context.uuid()"
const TIMER_HINT = "a command is synchronous and has no timers"
const IO_HINT = "a command cannot reach the outside world"
const MACHINE_HINT = "pass it as an argument"
const EXIT_HINT = "a command cannot end its replica. Throw an error instead"
const GC_HINT = "nobody knows when garbage is collected"

function patchGlobals(): void {
  patchDate()
  forbid(performance, "performance", ["now", "mark", "measure", "toJSON", "eventLoopUtilization"], CLOCK_HINT)
  forbidReading(performance, "performance", ["timeOrigin"], CLOCK_HINT)
  patchTemporal()
  forbid(process, "process", ["hrtime", "uptime"], CLOCK_HINT)
  forbid(process, "process", USAGE, MACHINE_HINT)
  forbidReading(process, "process", ["pid", "ppid"], MACHINE_HINT)
  forbid(os, "os", OS, MACHINE_HINT)
  forbid(process, "process", ["nextTick"], TIMER_HINT)
  forbid(process, "process", ["exit", "reallyExit", "abort"], EXIT_HINT)
  // Earlier rules allow `kill`, and a log may hold a call that has survived it.
  replace(
    process,
    "kill",
    (original) =>
      function (...args) {
        if (running !== undefined && ambient !== undefined) refuse("process.kill", IO_HINT)
        return Reflect.apply(original, this, args)
      },
  )
  substitute(Math, "Math", "random", RANDOM_HINT, (sources) => sources.random())
  forbid(globalThis, "", ["setTimeout", "setInterval", "setImmediate", "queueMicrotask"], TIMER_HINT)
  forbid(timers, "timers", ["setTimeout", "setInterval", "setImmediate"], TIMER_HINT)
  forbid(AbortSignal, "AbortSignal", ["timeout"], TIMER_HINT)
  forbid(Atomics, "Atomics", ["wait", "waitAsync"], TIMER_HINT)
  forbid(globalThis, "", ["fetch"], IO_HINT)
  forbid(globalThis.crypto, "crypto", ["getRandomValues", "randomUUID"], RANDOM_HINT)
  forbidReading(globalThis.crypto, "crypto", ["subtle"], "a command is synchronous: use node:crypto's hash")
  forbid(nodeCrypto, "crypto", CRYPTO, RANDOM_HINT)
  forbidReading(nodeCrypto, "crypto", ["pseudoRandomBytes", "prng", "rng"], RANDOM_HINT)
  forbid(WeakRef.prototype, "WeakRef", ["deref"], GC_HINT)
  forbid(FinalizationRegistry.prototype, "FinalizationRegistry", ["register"], GC_HINT)
  patchLocalTime()
  patchLocales()
  allow(console, CONSOLE)
  allow(process, ["emitWarning"])
  syncBuiltinESMExports()
}

/** Guards `Temporal.Now` and `toLocaleString()`. No other part of `Temporal` depends on the machine. */
function patchTemporal(): void {
  const temporal: TemporalNamespace | undefined = Reflect.get(globalThis, "Temporal")
  if (temporal === undefined) return
  const inUtc = utcNowOf(temporal)
  for (const member of Object.getOwnPropertyNames(temporal.Now))
    substitute(temporal.Now, "Temporal.Now", member, CLOCK_HINT, (sources, _, [zone = "UTC"]) => {
      const instead = guardsTemporal() ? inUtc[member] : undefined
      return (instead ?? refuse(`Temporal.Now.${member}`, CLOCK_HINT))(sources.now(), zone)
    })
  for (const name of Object.getOwnPropertyNames(temporal)) {
    const { prototype = {} } = Reflect.get(temporal, name)
    if (Object.hasOwn(prototype, "toLocaleString"))
      complete(prototype, `Temporal.${name}`, ["toLocaleString"], temporalDefaultsOf(name), guardsTemporal)
  }
}

function guardsTemporal(): boolean {
  return readRules?.()?.guardsTemporal === true
}

/** Guards the methods of `Date` that use the machine's time zone. */
function patchLocalTime(): void {
  for (const [member, inUtc] of Object.entries(UTC_METHODS))
    substitute(Date.prototype, "Date", member, ZONE_HINT, (_, self, args) => inUtc(self as Date, args)) // throws for other values
}

/** Guards the APIs that use the machine's locale, and those of them that also use its time zone. */
function patchLocales(): void {
  const numbers = localeArgument(Intl.NumberFormat, 0)
  complete(
    Date.prototype,
    "Date",
    ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"],
    LOCALE_AND_ZONE,
  )
  complete(Number.prototype, "Number", ["toLocaleString"], numbers)
  complete(BigInt.prototype, "BigInt", ["toLocaleString"], numbers)
  complete(Array.prototype, "Array", ["toLocaleString"], numbers)
  complete(String.prototype, "String", ["toLocaleUpperCase", "toLocaleLowerCase"], numbers)
  complete(String.prototype, "String", ["localeCompare"], localeArgument(Intl.Collator, 1))
  for (const [name, service] of Object.entries(Object.getOwnPropertyDescriptors(Intl))) {
    if (!hasLocales(service.value)) continue
    const isDates = name === "DateTimeFormat"
    patchIntlConstructor(name, isDates ? LOCALE_AND_ZONE : localeArgument(service.value, 0))
    const made = Object.getOwnPropertyDescriptors(service.value.prototype)
    for (const [member, descriptor] of Object.entries<PropertyDescriptor>(made)) {
      const isCalled = "get" in descriptor || typeof descriptor.value === "function"
      if (isCalled && member !== "constructor")
        patchIntlMethod(service.value.prototype, `Intl.${name}`, member, isDates)
    }
  }
}

/** An Intl object that leaves its locale or time zone to the default, which differs inside and outside commands. */
interface DefaultedIntl {
  readonly remedy: string
  /** Whether the object itself has the defaults of commands. Its twin has the other ones. */
  readonly isForCommands: boolean
  readonly createTwin: () => object
  twin?: object
}

/** A module or a library may create such an object on one side of the guard, and use it on the other. */
const defaulted = new WeakMap<object, DefaultedIntl>()

function patchIntlConstructor(name: string, defaults: DefaultArguments): void {
  replace(
    Intl,
    name,
    (original) =>
      function (...args) {
        const isForCommands = running !== undefined
        const isExplicit = defaults.areExplicit(args)
        if (isForCommands && !isExplicit && ambient === undefined) refuse(`Intl.${name}`, defaults.remedy)
        const used = isForCommands && !isExplicit ? defaults.fill(args) : args
        const made: object =
          new.target === undefined
            ? Reflect.apply(original as () => object, this, used) // an Intl constructor
            : Reflect.construct(original, used, new.target)
        if (isExplicit) return made
        const given = args.map(snapshotOf)
        const createTwin = (): object =>
          Reflect.construct(original, isForCommands ? given : defaults.fill(given))
        defaulted.set(made, { remedy: defaults.remedy, isForCommands, createTwin })
        return made
      },
  )
}

/** Copies locales or options, which their owner may change before a twin is created. */
function snapshotOf(argument: unknown): unknown {
  if (Array.isArray(argument)) return [...argument]
  if (!isObject(argument) || argument instanceof Intl.Locale) return argument
  return { __proto__: Object.getPrototypeOf(argument), ...argument }
}

/** Wraps a method of an Intl class, so that it uses the defaults and the clock of the code that calls it. */
function patchIntlMethod(owner: object, name: string, member: string, isDates: boolean): void {
  const call = `${name}.${member}`
  const receiverOf = (self: unknown): unknown => {
    const known = isObject(self) ? defaulted.get(self) : undefined
    if (known === undefined) return self
    const isInCommand = running !== undefined
    if (isInCommand && ambient === undefined)
      return member === "resolvedOptions" ? self : refuse(call, known.remedy)
    return known.isForCommands === isInCommand ? self : (known.twin ??= known.createTwin())
  }
  const readsClock = isDates && member !== "resolvedOptions"
  const withDate = (args: ReadonlyArray<unknown>): ReadonlyArray<unknown> => {
    if (running === undefined || !readsClock || args[0] !== undefined) return args
    const now = (ambient ?? refuse(`${call} without a date`, CLOCK_HINT)).now()
    return member.startsWith("formatRange") ? args : [now]
  }
  const descriptor = Object.getOwnPropertyDescriptor(owner, member) ?? {}
  if (!("get" in descriptor)) {
    replace(
      owner,
      member,
      (original) =>
        function (...args) {
          return Reflect.apply(original, receiverOf(this), withDate(args))
        },
    )
    return
  }
  // `format` and `compare` are getters that return the same bound function each time.
  const own: object = Object.defineProperty({}, member, descriptor)
  const boundTo = (self: unknown): Callable => Reflect.get(own, member, self) as Callable // per ECMA-402
  const bound = new WeakMap<object, Callable>()
  Object.defineProperty(owner, member, {
    ...descriptor,
    get(): unknown {
      const original = boundTo(this)
      const known = bound.get(original)
      if (known !== undefined) return known
      const checked: Callable = (...args) => {
        const receiver = receiverOf(this)
        return (receiver === this ? original : boundTo(receiver))(...withDate(args))
      }
      bound.set(original, checked)
      return checked
    },
  })
}

const USAGE = words`cpuUsage threadCpuUsage resourceUsage memoryUsage availableMemory constrainedMemory`

const OS = words`hostname uptime freemem totalmem loadavg cpus availableParallelism networkInterfaces userInfo
  homedir tmpdir`

/** The node:crypto functions that use randomness. */
const CRYPTO = words`randomBytes randomFill randomFillSync randomInt randomUUID randomUUIDv7 getRandomValues
  generateKey generateKeySync generateKeyPair generateKeyPairSync generatePrime generatePrimeSync`

const CONSOLE = words`log info warn error debug trace dir dirxml table assert group groupCollapsed groupEnd
  count countReset time timeLog timeEnd`

function words({ raw }: TemplateStringsArray): ReadonlyArray<string> {
  return raw.join("").split(/\s+/)
}

/**
 * Matches date strings that parse the same on every machine: an ISO date without a time (UTC), or a time with
 * a zone.
 */
const ZONED = /^(\d{4}|[+-]\d{6})(-\d\d){0,2}$|(\d|[\s)])(Z|UTC|GMT)$|:\d\d[^+-]*[+-]\d\d:?\d\d$/i

type Callable = (this: unknown, ...args: ReadonlyArray<unknown>) => unknown

/** Wraps methods of `owner` so that they throw during a command and behave normally otherwise. */
function forbid(owner: object, name: string, members: ReadonlyArray<string>, remedy: string): void {
  for (const member of members) {
    const call = name === "" ? member : `${name}.${member}`
    const wrapped = replace(
      owner,
      member,
      (original) =>
        function (...args) {
          if (running !== undefined) refuse(call, remedy)
          return Reflect.apply(original, this, args)
        },
    )
    // Also guard nested functions, such as process.hrtime.bigint and process.memoryUsage.rss.
    if (wrapped !== undefined) forbid(wrapped, call, Object.keys(wrapped), remedy)
  }
}

/** Like {@link forbid}, for properties that are read rather than called. */
function forbidReading(owner: object, name: string, members: ReadonlyArray<string>, remedy: string): void {
  for (const member of members) {
    const [holder, descriptor] = find(owner, member)
    if (holder === undefined || descriptor === undefined) continue
    const original: object = Object.defineProperty({}, member, descriptor)
    patchProperty(holder, member, {
      enumerable: descriptor.enumerable ?? false,
      configurable: true,
      get(): unknown {
        if (running !== undefined) refuse(`${name}.${member}`, remedy)
        return Reflect.get(original, member, this)
      },
      set(value: unknown) {
        Reflect.set(original, member, value)
      },
    })
  }
}

/**
 * Wraps methods that only produce output, such as `console.log`, so that they run with the determinism guard
 * suspended. This is safe because they return nothing to the command.
 */
function allow(owner: object, members: ReadonlyArray<string>): void {
  for (const member of members)
    replace(
      owner,
      member,
      (original) =>
        function (...args) {
          return isMuted ? undefined : unguarded(() => Reflect.apply(original, this, args))
        },
    )
}

/** Like {@link forbid}, but `instead` answers the call for code that has ambient sources. */
function substitute(
  owner: object,
  name: string,
  member: string,
  remedy: string,
  instead: (sources: Ambient, self: unknown, args: ReadonlyArray<unknown>) => unknown,
): void {
  const call = `${name}.${member}`
  replace(
    owner,
    member,
    (original) =>
      function (...args) {
        if (running === undefined) return Reflect.apply(original, this, args)
        return instead(ambient ?? refuse(call, remedy), this, args)
      },
  )
}

/**
 * Wraps methods whose omitted arguments come from the machine. During a command, the wrapper fills them in if the
 * code has ambient sources, and throws otherwise.
 */
function complete(
  owner: object,
  name: string,
  members: ReadonlyArray<string>,
  defaults: DefaultArguments,
  applies = (): boolean => true,
): void {
  for (const member of members)
    replace(
      owner,
      member,
      (original) =>
        function (...args) {
          if (running === undefined || !applies()) return Reflect.apply(original, this, args)
          if (ambient !== undefined) return Reflect.apply(original, this, defaults.fill(args))
          if (!defaults.areExplicit(args)) refuse(`${name}.${member}`, defaults.remedy)
          return Reflect.apply(original, this, args)
        },
    )
}

function replace(
  owner: object,
  member: string,
  wrap: (original: Callable) => Callable,
): Callable | undefined {
  const [holder, descriptor] = find(owner, member)
  if (holder === undefined || typeof descriptor?.value !== "function") return undefined
  const original = descriptor.value as Callable // just checked to be a function
  const wrapped = wrap(original)
  // Copy the function's own properties to the wrapper.
  for (const key of Reflect.ownKeys(original))
    if (key !== "length")
      Object.defineProperty(wrapped, key, Object.getOwnPropertyDescriptor(original, key) ?? {})
  patchProperty(holder, member, { ...descriptor, value: wrapped })
  return wrapped
}

/** Returns the object on the prototype chain that owns the property, and the property's descriptor. */
function find(owner: object, member: string): [object | undefined, PropertyDescriptor | undefined] {
  for (let at: unknown = owner; isObject(at); at = Object.getPrototypeOf(at))
    if (Object.hasOwn(at, member)) return [at, Object.getOwnPropertyDescriptor(at, member)]
  return [undefined, undefined]
}

function isObject(value: unknown): value is object {
  return (typeof value === "object" && value !== null) || typeof value === "function"
}

/**
 * Guards the uses of `Date` that read the current time or the local time zone. The prototype is kept, so
 * `instanceof` and existing dates still work.
 */
function patchDate(): void {
  const Original = Date
  function GuardedDate(...given: ReadonlyArray<unknown>): unknown {
    let args = given
    if (running !== undefined) {
      if (new.target === undefined)
        return new Original((ambient ?? refuse("Date()", CLOCK_HINT)).now()).toString()
      if (given.length === 0) args = [(ambient ?? refuse("new Date()", CLOCK_HINT)).now()]
      else if (ambient !== undefined) args = [utcArgumentOf(given)]
      else if (given.length > 1 || (typeof given[0] === "string" && !ZONED.test(given[0])))
        refuse("new Date(local time)", ZONE_HINT)
    }
    if (new.target === undefined) return Original()
    // Preserve new.target for subclasses.
    return Reflect.construct(Original, args, new.target === (GuardedDate as unknown) ? Original : new.target) // compared as values
  }
  Object.defineProperties(GuardedDate, {
    ...Object.getOwnPropertyDescriptors(Original),
    prototype: { value: Original.prototype, writable: false },
  })
  Object.defineProperty(Original.prototype, "constructor", {
    value: GuardedDate,
    writable: true,
    configurable: true,
  })
  Object.defineProperty(globalThis, "Date", { value: GuardedDate, writable: true, configurable: true })
  substitute(GuardedDate, "Date", "now", CLOCK_HINT, (sources) => sources.now())
  complete(GuardedDate, "Date", ["parse"], {
    remedy: ZONE_HINT,
    areExplicit: ([text]) => ZONED.test(String(text)),
    fill: ([text]) => [withZone(String(text))],
  })
}
