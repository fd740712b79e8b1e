import {
  dependency,
  type EffectAttempt,
  encodeSettled,
  exceptionOutcome,
  failureOutcome,
  type Injector,
  provide,
  type Provider,
  type Settled,
  type ActorLogLine,
  type EffectScope,
  reportingScopeOf,
  runInScope,
  runUserCode,
  type StrayErrorListener,
  type UserCodeSite,
  UserCodeFailure,
} from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import type { ReplicaInput, ReplicaOutput } from "@lockstep/replication"
import { hideSecrets } from "../reports/secrets.ts"
import { realTime, TIMER_MS_MAX } from "../timing/real-time.ts"

export type EffectRequest = Extract<ReplicaOutput, { readonly _tag: "RunEffect" }>
export type EffectEnded = Extract<ReplicaInput, { readonly _tag: "EffectEnded" }>

/** Functions that take the place of outside effects in a test, by the name that `context.run()` was given. */
export type EffectReplacements = Readonly<Record<string, (attempt: EffectAttempt) => unknown>>

/** The replacements reach every partition of a replica as its other dependencies do. */
export const REPLACED_EFFECTS = dependency<EffectReplacements>("replaced effects", () => ({}))

/** The telemetry of one attempt. */
export interface AttemptObservation {
  /** Calls `effect` once, synchronously, inside the attempt's span. */
  run<Result>(effect: () => Result): Result
  /** Receives a line of `context.log`, also after the end. */
  log(line: ActorLogLine): void
  end(ending: AttemptEnding): void
}

/** `"threw"` is an ActorError. `"aborted"` is any other error after a cancellation, or the end of the replica. */
export type AttemptEnding =
  | { readonly kind: "returned" }
  | { readonly kind: "threw" | "failed" | "aborted"; readonly error: unknown }

interface EffectRunnerOptions {
  readonly injector: Injector
  readonly observe: (request: EffectRequest) => AttemptObservation
  /** Receives the stray errors of attempts that have ended. Such an error fails an attempt that is running. */
  readonly onStray: StrayErrorListener
}

/** Runs the attempts of outside effects that one partition's protocol asks for. */
export class EffectRunner {
  readonly #options: EffectRunnerOptions
  /** By the id of the effect. A protocol asks for one attempt of an effect at a time. */
  readonly #running = new Map<string, RunningAttempt>()
  #isClosed = false

  constructor(options: EffectRunnerOptions) {
    this.#options = options
  }

  /** Calls the effect once the caller's synchronous work has ended. Calls `done` once. */
  run(request: EffectRequest, done: (ended: EffectEnded) => void): void {
    const attempt = new RunningAttempt(request, this.#options, (ended) => {
      this.#running.delete(request.id)
      done(ended)
    })
    this.#running.set(request.id, attempt)
    if (this.#isClosed) attempt.abort(namedError("AbortError", "the replica is stopping"))
    realTime.queueMicrotask(() => attempt.start())
  }

  /** Aborts the attempt's signal. The attempt is still awaited, because it may succeed. */
  abort(id: string): void {
    this.#running.get(id)?.abort(namedError("AbortError", "the step was cancelled"))
  }

  /** Aborts every attempt, and reports its end without waiting for its function. */
  abandonAll(reason: string): void {
    // Copied, because a report can make the protocol ask for another attempt.
    for (const attempt of Array.from(this.#running.values()))
      attempt.abandon(namedError("AbortError", reason))
  }

  close(): void {
    this.#isClosed = true
    this.abandonAll("the replica is stopping")
  }
}

const NAME_LENGTH_MAX = 256
const MESSAGE_LENGTH_MAX = 1000

class RunningAttempt implements EffectScope {
  readonly code: UserCodeSite
  readonly #options: EffectRunnerOptions
  readonly #request: EffectRequest
  readonly #done: (ended: EffectEnded) => void
  readonly #controller = new AbortController()
  #observation: AttemptObservation | undefined
  #timer: NodeJS.Timeout | undefined
  #hasEnded = false

  constructor(request: EffectRequest, options: EffectRunnerOptions, done: (ended: EffectEnded) => void) {
    const { type, key, member } = request.origin
    this.code = { kind: "effect", isDeterministic: false, type, key, member }
    this.#options = options
    this.#request = request
    this.#done = done
  }

  start(): void {
    const { injector, observe } = this.#options
    const { id, attempt, name, effect, timeoutMs } = this.#request
    const { signal } = this.#controller
    if (signal.aborted) return this.#retry("aborted", signal.reason)
    const replacements = injector.get(REPLACED_EFFECTS)
    const call = (Object.hasOwn(replacements, name) ? replacements[name] : undefined) ?? effect
    const observation = (this.#observation = observe(this.#request))
    const argument: EffectAttempt = { id, attempt, signal, inject: (token) => injector.get(token) }
    this.#timeOutAfter(timeoutMs)
    const result = observation.run(() => runInScope(this, () => runUserCode(this.code, call, argument)))
    if (UserCodeFailure.is(result)) return this.#settle({ error: result.error })
    new Promise((resolve) => resolve(result)).then(
      (value) => this.#settle({ value }),
      (error: unknown) => this.#settle({ error }),
    )
  }

  log(line: ActorLogLine): void {
    this.#observation?.log(line)
  }

  onStray(error: unknown): void {
    if (this.#hasEnded) return reportingScopeOf(this.code, this.#options.onStray).onStray(error)
    this.abort(namedError("AbortError", "work that the effect began has failed"))
    this.#retry("failed", error)
  }

  /** The signal's listeners are the effect's code too. */
  abort(reason: Error): void {
    runInScope(this, () => this.#controller.abort(reason))
  }

  abandon(reason: Error): void {
    this.abort(reason)
    this.#retry("aborted", reason)
  }

  #timeOutAfter(leftMs: number): void {
    const timeOut = (): void => {
      if (leftMs > TIMER_MS_MAX) return this.#timeOutAfter(leftMs - TIMER_MS_MAX)
      const error = namedError("TimedOut", `the effect did not end within ${this.#request.timeoutMs} ms`)
      this.abort(error)
      this.#retry("failed", error)
    }
    this.#timer = setTimeout(timeOut, Math.min(leftMs, TIMER_MS_MAX))
  }

  #settle(settled: Settled): void {
    if (this.#hasEnded) return
    if (!("error" in settled))
      return this.#end({ kind: "returned" }, { isFinal: true, outcome: encodeResult(settled, this.#request) })
    const { error } = settled
    if (isActorError(error))
      return this.#end(
        { kind: "threw", error },
        { isFinal: true, outcome: encodeResult(settled, this.#request) },
      )
    this.#retry(this.#controller.signal.aborted ? "aborted" : "failed", error)
  }

  #retry(kind: "failed" | "aborted", error: unknown): void {
    // The outcome reaches callers, so it gets only the name of an exception, as the outcome of a command does.
    const { name, message } = summarizeError(error)
    const isOwn = error !== undefined && error === this.#controller.signal.reason
    if (isOwn) return this.#end({ kind, error }, { isFinal: false, outcome: failureOutcome(name, message) })
    this.#end(
      { kind, error },
      { isFinal: false, outcome: exceptionOutcome(name), exception: { name, message } },
    )
  }

  #end(ending: AttemptEnding, result: Omit<EffectEnded, "_tag" | "id">): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    clearTimeout(this.#timer)
    this.#observation?.end(ending)
    this.#done({ _tag: "EffectEnded", id: this.#request.id, ...result })
  }
}

/** Returns the name and the message of any thrown value, short enough for a history. */
export function summarizeError(error: unknown): { readonly name: string; readonly message: string } {
  try {
    const { name, message }: { readonly name: unknown; readonly message: unknown } =
      error instanceof Error ? error : { name: "NonError", message: error }
    return {
      name: String(name).slice(0, NAME_LENGTH_MAX).toWellFormed(),
      message: hideSecrets(String(message)).slice(0, MESSAGE_LENGTH_MAX),
    }
  } catch {
    return { name: "NonError", message: "the thrown value cannot be converted to a string" }
  }
}

/** The effect has happened, so a getter that throws in its result must not cause another attempt. */
function encodeResult(settled: Settled, { form }: EffectRequest): Uint8Array {
  try {
    return encodeSettled(settled, undefined, form)
  } catch (cause) {
    const problem = `the result cannot be read (${summarizeError(cause).name}). Return plain data`
    return failureOutcome("ResultUnsupported", problem)
  }
}

/** Checks `_tag` too, because an actor module may have its own copy of Lockstep. */
function isActorError(error: unknown): boolean {
  return (
    error instanceof ActorError || (error instanceof Error && "_tag" in error && error._tag === "ActorError")
  )
}

/** The error has no stack, which would show only this file. */
function namedError(name: string, message: string): Error {
  return Object.assign(new Error(message), { name, stack: `${name}: ${message}` })
}

/** Returns a test's `dependencies`, with its `effects` among them. Throws TypeError for invalid `effects`. */
export function providersOf(options: {
  readonly dependencies?: ReadonlyArray<Provider>
  readonly effects?: EffectReplacements
}): ReadonlyArray<Provider> {
  const { dependencies = [], effects } = options
  if (effects === undefined) return dependencies
  // Any other object would replace nothing, and the test would reach the real system.
  const isPlain =
    Object(effects) === effects && [Object.prototype, null].includes(Object.getPrototypeOf(effects))
  if (!isPlain || Object.values(effects).some((one) => typeof one !== "function"))
    throw new TypeError(
      '`effects` must be a plain object with a function for each name, such as { mail: () => "sent" }.',
    )
  return [provide(REPLACED_EFFECTS, effects)].concat(dependencies)
}
