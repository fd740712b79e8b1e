import { AsyncResource } from "node:async_hooks"
import {
  type ActorMethod,
  checkActorKey,
  decodeResult,
  parseRunId,
  RUN_CANCEL_METHOD,
  RUN_STATUS_METHOD,
  type RunAddress,
  type RunHandle,
  type RunStatus,
} from "@lockstep/actor"
import {
  ActorError,
  type CanonicalValue,
  clientClosedError,
  GroupName,
  InvalidArgument,
  NoQuorum,
  OutcomeUnknown,
  Overloaded,
  SessionExpired,
  isDefect,
  isException,
} from "@lockstep/core"
import { awaitRun } from "@lockstep/replication"
import type { EventSource } from "../events/event-source.ts"
import { Watches } from "../events/watches.ts"
import type { realTime } from "../timing/real-time.ts"

/** The way to a run's group. */
export interface SendToRun {
  /** Calls a built-in method of a run's actor, with the run's token as the argument. */
  (member: ActorMethod, address: RunAddress): Promise<unknown>
  /** Returns the source through which the voters report the run's end. While there is none, `result()` polls. */
  readonly sourceOf?: (address: RunAddress) => EventSource | undefined
}

/** Creates the run handles of one client, and ends their waits when the client closes. */
export class RunHandles {
  /** One function per pending `result()`, which ends it. */
  readonly #waits = new Set<() => void>()
  /** The polls whose timers have fired in this turn of the event loop. */
  readonly #due: Array<() => void> = []
  readonly #timers: typeof realTime
  #isClosed = false

  constructor(timers: typeof realTime = globalThis) {
    this.#timers = timers
  }

  /** `start` is the workflow's method, if the caller has the class. Throws InvalidArgument for an invalid id. */
  handleOf<Result>(id: string, send: SendToRun, start?: ActorMethod): RunHandle<Result> {
    const address = addressOf(id)
    const ask = async (member: ActorMethod): Promise<RunStatus> => {
      if (this.#isClosed) throw clientClosedError()
      const status = await send(member, address).catch((cause: unknown) => {
        if (cause instanceof InvalidArgument) return null // the group has no such class with workflows
        throw cause
      })
      if (status === null) throw unknownRunError(id, address)
      return status as RunStatus // the result of both built-in methods
    }
    const status = (): Promise<RunStatus> => ask(RUN_STATUS_METHOD)
    const watch: WatchRun = (onStop) => watchRun(send.sourceOf?.(address), address, onStop)
    const result: RunHandle<Result>["result"] = async ({ signal } = {}) =>
      resultOf(await this.#awaitEnd({ id, status, watch }, signal), address, start) as Result // the caller states the type
    return Object.freeze({ id, result, status, cancel: () => ask(RUN_CANCEL_METHOD) })
  }

  /** Returns the handle for the result of a workflow's start. Throws TypeError if the result is not a run's id. */
  handleOfStart(result: unknown, send: SendToRun, start: ActorMethod): RunHandle {
    if (typeof result === "string" && parseRunId(result) !== undefined)
      return this.handleOf(result, send, start)
    throw new TypeError(
      `${start.target} was executed, but started no run: it is not a workflow in the replicas' code. Use the same version of the class as the replicas.`,
    )
  }

  close(): void {
    this.#isClosed = true
    for (const end of this.#waits) end()
  }

  /**
   * Queries the status whenever the voters say that the run has stopped, until it has ended. Only the query's result
   * is believed. An abort or a close ends the wait at once, even during a query.
   */
  async #awaitEnd({ id, status, watch }: AwaitedRun, signal?: AbortSignal): Promise<RunStatus> {
    signal?.throwIfAborted()
    if (this.#isClosed) throw waitClosedError(id)
    const { promise, resolve, reject } = Promise.withResolvers<RunStatus>()
    const [onAbort, onClose] = [(): void => reject(signal?.reason), (): void => reject(waitClosedError(id))]
    const sinceMs = this.#timers.performance.now()
    let timer: NodeJS.Timeout | undefined
    let unwatch: (() => void) | undefined
    const pollLater = (): void => {
      const delayMs = pollDelayMs(this.#timers.performance.now() - sinceMs)
      if (this.#waits.has(onClose)) timer = this.#timers.setTimeout(() => this.#soon(poll), delayMs)
    }
    const poll = (): void => {
      if (this.#waits.has(onClose)) unwatch = watch(query)
    }
    // The voters' report arrives outside the trace context of the caller.
    const query = AsyncResource.bind(
      (): void =>
        void status().then(
          (current) => (current.endedMs === undefined ? pollLater() : resolve(current)),
          (cause: unknown) => (isTransient(cause) ? pollLater() : reject(cause)),
        ),
    )
    this.#waits.add(onClose)
    signal?.addEventListener("abort", onAbort)
    poll()
    try {
      return await promise
    } finally {
      this.#timers.clearTimeout(timer)
      unwatch?.()
      this.#waits.delete(onClose)
      signal?.removeEventListener("abort", onAbort)
    }
  }

  /** The client sends a batch after each timer's callback. Polls that start together share one log entry instead. */
  #soon(poll: () => void): void {
    if (this.#due.push(poll) === 1)
      this.#timers.setImmediate(() => this.#due.splice(0).forEach((each) => each()))
  }
}

interface AwaitedRun {
  readonly id: string
  readonly status: () => Promise<RunStatus>
  readonly watch: WatchRun
}

/** Calls `onStop` once, unless the returned function is called first. */
type WatchRun = (onStop: () => void) => (() => void) | undefined

function watchRun(
  source: EventSource | undefined,
  address: RunAddress,
  onStop: () => void,
): ReturnType<WatchRun> {
  if (source === undefined) {
    onStop()
    return undefined
  }
  const unwatch = (): void => {
    withdraw()
    release()
  }
  const stop = (): void => {
    unwatch()
    onStop()
  }
  const watches = Watches.of(source)
  const ask = (): (() => void) => awaitRun(watches.watcherOf(address), address, stop)
  let withdraw = ask()
  const release = watches.use({
    onError: stop, // the query reports a failure of the source
    onExpanded: () => {
      withdraw()
      withdraw = ask()
    },
  })
  return unwatch
}

/** A fifth of the time waited, so that a result arrives at most a fifth late, and a long wait costs little. */
export function pollDelayMs(waitedMs: number): number {
  return Math.min(Math.max(1, Math.round(waitedMs / 5)), 2000)
}

function isTransient(cause: unknown): boolean {
  return [NoQuorum, OutcomeUnknown, Overloaded, SessionExpired].some((one) => cause instanceof one)
}

function addressOf(id: unknown): RunAddress {
  const address = parseRunId(id)
  if (address !== undefined && isCallable(address)) return address
  const given = typeof id === "string" ? JSON.stringify(id.slice(0, 80)) : `a value of type ${typeof id}`
  throw new InvalidArgument(
    "the run",
    `${given} is not the id of a run. Pass the whole \`id\` of its handle, which starts with "run_"`,
  )
}

function isCallable({ group, type, key }: RunAddress): boolean {
  try {
    GroupName(group)
    checkActorKey(type, key)
    return /^[\x21-\x7e]{1,128}$/.test(type)
  } catch {
    return false // both checks throw only for an invalid name
  }
}

function resultOf(ended: RunStatus, { type, key }: RunAddress, start: ActorMethod | undefined): unknown {
  const { id, workflow, state, error } = ended
  if (error !== undefined) {
    const detail = typeof error.data === "string" ? `: ${error.data}` : ""
    const ending = state === "failed" ? "failed" : `was ${state}`
    const run = `The run ${id} of ${type}(${JSON.stringify(key)}).${workflow}`
    // A run that began under earlier rules has only its code.
    throw new ActorError({
      isDefect: isDefect(error.code),
      isException: isException(error),
      ...error,
      ...(error.code === "ReplyLost" && { tookEffect: "unknown" }),
      message: `${run} ${ending}. ${error.code}${detail}`,
    })
  }
  const result = ended.result as CanonicalValue // decoded from a vote
  return start === undefined ? result : decodeResult({ ...start, returns: start.workflow?.returns }, result)
}

function unknownRunError(id: string, { group }: RunAddress): ActorError {
  const data = `group ${group} does not know the run ${id}. A run is forgotten at most 24 hours after its end`
  return new ActorError({ code: "UnknownRun", data, message: `UnknownRun: ${data}.` })
}

function waitClosedError(id: string): Overloaded {
  return new Overloaded(
    `The client was closed while it waited for the run ${id}`,
    "The run goes on; connect a new client, and call client.run(id).result()",
  )
}
