import "./node-version.ts"
import {
  type ActorClass,
  type ActorClient,
  defineActor,
  type Overloads,
  parseRunId,
  type RunHandle,
  type RunStatus,
} from "@lockstep/actor"
import {
  type ActorError,
  type Diverged,
  InvalidArgument,
  LockstepError,
  type NoQuorum,
  type NotEnoughReplicas,
  type OutcomeUnknown,
  type Overloaded,
  enableInstanceofAcrossPackageCopies,
  type SessionExpired,
  type Forbidden,
} from "@lockstep/core"
import { GroupMismatch } from "@lockstep/nats"
import { CursorDiverged, CursorExpired, type ReadQuorumOf, type ReadsOf } from "@lockstep/replication"
import * as runtime from "@lockstep/runtime"
import {
  Clock,
  Config,
  Context,
  Effect,
  Layer,
  Option,
  Record,
  Schedule,
  Schema,
  type Scope,
  Stream,
  Tracer,
} from "effect"
import { CommandRetryTracker, type RetryMetadata } from "./command-attempts.ts"

/** All errors with which an actor call can fail. */
export type CallError =
  | InvalidArgument
  | Forbidden
  | Overloaded
  | NotEnoughReplicas
  | NoQuorum
  | Diverged
  | OutcomeUnknown
  | SessionExpired
  | ActorError

/** All errors with which a subscription to events can fail. */
export type EventError =
  | CursorExpired
  | CursorDiverged
  | InvalidArgument
  | Forbidden
  | Overloaded
  | GroupMismatch

/**
 * Client for one actor. Its methods return Effects with typed errors.
 *
 * Normally, each run of such an Effect sends a new call. The exception is a command that failed with an
 * unknown outcome (NoQuorum, OutcomeUnknown or Diverged). The next run of the same Effect then waits for the
 * result of the original command. So `deposit(1).pipe(Effect.retry(…))` deposits once. To send a new command,
 * call the method again.
 *
 * - `Effect.retry` may rerun a whole program after an unknown outcome. The first call with the same actor,
 *   method and arguments then waits for the original command.
 * - Interrupting a call only stops the wait. A command that was already sent still takes effect. If
 *   `Effect.retry` reruns the same Effect after an `Effect.timeout`, the new run waits for the original
 *   command.
 * - After SessionExpired, the outcome cannot be determined, so `Effect.retry` gets the same error again.
 *   However, if the call has an `idempotencyKey`, the client resends the command and the actor deduplicates
 *   it.
 */
export type EffectActorClient<Instance> = {
  readonly [Name in keyof ActorClient<Instance>]: ActorClient<Instance>[Name] extends (
    ...args: infer Args
  ) => Promise<infer Result>
    ? EffectOverloads<Overloads<ActorClient<Instance>[Name]>> & EffectMethod<Args, Result>
    : never
}

type EffectOverloads<Signatures> = Signatures extends [
  [infer Args extends ReadonlyArray<unknown>, Promise<infer Result>],
  ...infer Rest,
]
  ? EffectMethod<Args, Result> & EffectOverloads<Rest>
  : unknown
type EffectMethod<Args extends ReadonlyArray<unknown>, Result> = (
  ...args: Args
) => Effect.Effect<EffectResult<Result>, CallError>
type EffectResult<Result> = 0 extends 1 & Result // detects `any`
  ? Result
  : Result extends RunHandle<infer Final>
    ? EffectRunHandle<Final>
    : Result

/** A run of a workflow, like `RunHandle`. Its methods return Effects. */
export interface EffectRunHandle<Result = unknown> {
  /** Identifies the run to any client. */
  readonly id: string
  /** Waits for the run's result, or fails with its ActorError. An interruption ends only the wait. */
  readonly result: () => Effect.Effect<Result, CallError>
  /** Returns the run's state, and the steps that it waits for. */
  readonly status: () => Effect.Effect<RunStatus, CallError>
  /** Asks the run to stop and to undo its steps. Does not wait for that. */
  readonly cancel: () => Effect.Effect<RunStatus, CallError>
}

/** A connection to the replica groups of a project, whose calls are Effects. */
export interface EffectClient {
  /**
   * Returns the client for one actor. If the key is invalid, every call fails with InvalidArgument. Throws if
   * the class is not an actor class.
   */
  readonly actor: <Instance extends object, ClassMode = unknown>(
    actorClass: ActorClass<Instance> & { readonly mode?: ClassMode },
    key: string,
    options?: runtime.ActorOptions<ReadsOf<ClassMode>, ReadQuorumOf<ClassMode>>,
  ) => EffectActorClient<Instance>
  /** Returns the handle of a run, like `Client.run`. If the id is invalid, its Effects fail with InvalidArgument. */
  readonly run: <Result = unknown>(id: string) => EffectRunHandle<NoInfer<Result>>
  /**
   * Retries a command whose outcome is unknown, like `Client.retry`. The command keeps its id, so replicas
   * that have already recorded the command do not apply it again.
   *
   * In replication modes other than `stateMachine`, the actor's method may still run a second time, with the
   * same `context.id`. The method's external side effects can therefore repeat.
   *
   * Pass the result type explicitly, as in `retry<number>(error)` or `retry<EffectRunHandle<number>>(error)`.
   */
  readonly retry: {
    <Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Effect.Effect<NoInfer<Result>, CallError>
    // The duplicate overload is deliberate: see runtime.Client.
    <Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Effect.Effect<NoInfer<Result>, CallError>
  }
  /**
   * Returns a class's events, like `Client.events`. Each run of the stream is a new subscription from `after`.
   * Dies with TypeError if the class lacks `messaging: true`.
   */
  readonly events: <Instance extends object>(
    actorClass: ActorClass<Instance>,
    options?: Omit<runtime.EventOptions, "signal">,
  ) => Stream.Stream<runtime.ReceivedEvent<runtime.EventOf<Instance>>, EventError>
  /**
   * Like `events`, but subscribes at once, and succeeds when the subscription has started. The stream can run once,
   * and has the events of every call that is made afterwards. The subscription ends with the scope.
   */
  readonly subscribe: <Instance extends object>(
    actorClass: ActorClass<Instance>,
    options?: Omit<runtime.EventOptions, "signal">,
  ) => Effect.Effect<
    Stream.Stream<runtime.ReceivedEvent<runtime.EventOf<Instance>>, EventError>,
    EventError,
    Scope.Scope
  >
  /** Lists the keys of a class's actors, like `Client.keys`. Each run of the stream lists them again. */
  readonly keys: (actorClass: ActorClass) => Stream.Stream<string, CallError>
  /** Returns the number of an actor's partition, like `Client.partitionOf`. */
  readonly partitionOf: (actorClass: ActorClass, key: string) => Effect.Effect<number, CallError>
  /** The same connection, for code that uses promises. */
  readonly promises: runtime.Client
}

/**
 * Effect service that provides a connection to the replica groups of a project.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { Lockstep } from "lockstep/effect"
 *
 * declare class Account {
 *   deposit(euros: number): number
 * }
 *
 * const program = Effect.flatMap(Lockstep, ({ actor }) => actor(Account, "ada").deposit(10))
 * const layer = Lockstep.layer({ servers: "nats://127.0.0.1:4222" })
 * await Effect.runPromise(program.pipe(Effect.provide(layer)))
 * ```
 */
export class Lockstep extends Context.Service<Lockstep, EffectClient>()("lockstep/effect/Lockstep") {
  /** Connects with these options, and closes the connection when the layer is released. */
  static readonly layer = (options: runtime.ConnectOptions): Layer.Layer<Lockstep, ConnectError> =>
    Layer.effect(Lockstep, connect(options))

  /**
   * Like `layer`, but reads the connection options from Effect's configuration. Default:
   * {@link fromEnvironment}.
   */
  static readonly layerConfig = (
    config: Config.Wrap<runtime.ConnectOptions> = fromEnvironment,
  ): Layer.Layer<Lockstep, ConnectError | Config.ConfigError> =>
    Layer.effect(Lockstep, Effect.flatMap(Config.unwrap(config), connect))

  /**
   * Test layer that runs the given classes in this process, without a server. Each layer has its own actors.
   *
   * Arguments, results and state are serialised as in production. Commands that replicas would vote on run
   * twice, to detect nondeterminism. `context.now` comes from the Clock of the Effect that builds the layer,
   * so `TestClock` controls it, and the sleeps of workflows. `effects` replaces their outside effects by name.
   *
   * Every call gets a result unless `isUndecided` returns true for it. For example, with
   * `({ method, attempt }) => method === "deposit" && attempt < 3`, `deposit` gets its result on the third
   * attempt.
   *
   * The classes may have any modes. Dies with DefinitionError if `host()` would reject them.
   */
  static readonly layerTest = (
    actors: ReadonlyArray<ActorClass>,
    options: Pick<runtime.InMemoryOptions, "isUndecided" | "dependencies" | "effects"> = {},
  ): Layer.Layer<Lockstep> =>
    Layer.effect(
      Lockstep,
      Clock.clockWith((clock) =>
        Effect.acquireRelease(
          Effect.sync(() =>
            runtime.createInMemoryClient(actors, {
              ...options,
              clock: () => clock.currentTimeMillisUnsafe(),
            }),
          ),
          (client) => Effect.promise(() => client.close()),
        ),
      ).pipe(Effect.map(effectClient)),
    )
}

/**
 * Reads connection options from the same variables as the replica program. `LOCKSTEP_SERVERS` (comma
 * separated) is required. Optional: `LOCKSTEP_GROUP`, `LOCKSTEP_USER`, `LOCKSTEP_PASSWORD`,
 * `LOCKSTEP_PASSWORD_FILE`, `LOCKSTEP_CREDS_FILE`, `LOCKSTEP_KEY_FILE`, `LOCKSTEP_JETSTREAM_DOMAIN`,
 * `LOCKSTEP_TLS`, `LOCKSTEP_TLS_CA_FILE`, `LOCKSTEP_TLS_CERT_FILE` and `LOCKSTEP_TLS_KEY_FILE`.
 */
export const fromEnvironment: Config.Config<runtime.ConnectOptions> = Config.all({
  servers: Config.Array(Schema.Trim.check(Schema.isNonEmpty()), "LOCKSTEP_SERVERS"),
  group: Config.option(Config.String("LOCKSTEP_GROUP")),
  user: Config.option(Config.String("LOCKSTEP_USER")),
  password: Config.option(Config.String("LOCKSTEP_PASSWORD")),
  passwordFile: Config.option(Config.String("LOCKSTEP_PASSWORD_FILE")),
  credsFile: Config.option(Config.String("LOCKSTEP_CREDS_FILE")),
  keyFile: Config.option(Config.String("LOCKSTEP_KEY_FILE")),
  jetStreamDomain: Config.option(Config.String("LOCKSTEP_JETSTREAM_DOMAIN")),
  tls: Config.all({
    mode: Config.option(Config.Literals(["on", "handshake-first"], "LOCKSTEP_TLS")),
    caFile: Config.option(Config.String("LOCKSTEP_TLS_CA_FILE")),
    certFile: Config.option(Config.String("LOCKSTEP_TLS_CERT_FILE")),
    keyFile: Config.option(Config.String("LOCKSTEP_TLS_KEY_FILE")),
  }).pipe(
    Config.map(({ mode, ...files }) => ({
      ...Record.getSomes(files),
      ...(mode._tag === "Some" && { handshakeFirst: mode.value === "handshake-first" }),
    })),
  ),
}).pipe(
  Config.map(({ servers, tls, ...others }) =>
    Object.assign({ servers }, Record.getSomes(others), Object.keys(tls).length > 0 ? { tls } : {}),
  ),
)

/**
 * Connecting failed because the group is unreachable, does not exist or has an unsafe setting.
 *
 * Effect: No call was sent.
 *
 * Remedy: Follow the remedy for the error in `cause`, such as LogUnavailable or UnknownGroup.
 */
export class ConnectError extends Error {
  readonly _tag = "ConnectError"
  override readonly name = "ConnectError"
}
enableInstanceofAcrossPackageCopies({ ConnectError })

/**
 * Connects to a replica group, and closes the connection when the scope closes. Connecting can take a long
 * time, so the Effect can be interrupted or given a timeout.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { connect } from "lockstep/effect"
 *
 * declare class Account {
 *   deposit(euros: number): number
 * }
 *
 * const program = Effect.gen(function* () {
 *   const client = yield* connect({ servers: "nats://127.0.0.1:4222" })
 *   return yield* client.actor(Account, "ada").deposit(10)
 * })
 * await Effect.runPromise(Effect.scoped(program))
 * ```
 */
export function connect(
  options: runtime.ConnectOptions,
): Effect.Effect<EffectClient, ConnectError, Scope.Scope> {
  return Effect.acquireRelease(open(options), (client) => Effect.promise(() => client.close()), {
    interruptible: true,
  }).pipe(Effect.map(effectClient))
}

/**
 * Opens the connection. If the Effect is interrupted while connecting, the attempt continues in the
 * background, and the connection is closed as soon as it opens.
 */
function open(options: runtime.ConnectOptions): Effect.Effect<runtime.Client, ConnectError> {
  return Effect.callback((resume) => {
    let isInterrupted = false
    runtime.connect(options).then(
      (client) => (isInterrupted ? client.close() : resume(Effect.succeed(client))),
      (cause: unknown) => {
        const message = cause instanceof Error ? cause.message : String(cause)
        resume(Effect.fail(new ConnectError(message, { cause })))
      },
    )
    return Effect.sync(() => {
      isInterrupted = true
    })
  })
}

function effectClient(client: runtime.Client): EffectClient {
  return {
    promises: client,
    events: (actorClass, options) =>
      Stream.unwrap(
        Effect.map(
          openSubscription(() => client.events(actorClass, options)),
          eventStreamOf,
        ),
      ),
    subscribe: (actorClass, options) =>
      openSubscription(() => client.events(actorClass, options)).pipe(
        Effect.tap(({ started }) =>
          Effect.catchDefect(
            Effect.promise(() => started),
            failIfEventError,
          ),
        ),
        Effect.map(eventStreamOf),
      ),
    keys: (actorClass) => Stream.suspend(() => streamOf(client.keys(actorClass), failIfCallError)),
    partitionOf: (actorClass, key) => call({ run: () => client.partitionOf(actorClass, key) }),
    run: (id) => effectRunOf(id, () => client.run<never>(id)), // the caller states the result type
    retry: (error) => Effect.map(call({ run: () => client.retry(error) }), wrapIfRun),
    actor: <Instance extends object>(
      actorClass: ActorClass<Instance>,
      key: string,
      options?: runtime.ActorOptions,
    ) => {
      const { members } = defineActor(actorClass)
      const effects = Object.entries(methodsOf(client, actorClass, key, options)).map(([name, method]) => [
        name,
        (...args: Array<unknown>) => {
          const send = (): Promise<unknown> => method(...args)
          // A query is always resent, because an earlier run's result would be stale.
          if (members.get(name)?.kind === "query") return call({ run: send })
          const { idempotencyKey } = options ?? {}
          const command = call(
            new CommandRetryTracker({ client, callee: [actorClass, key, name], idempotencyKey, args, send }),
          )
          return members.get(name)?.workflow === undefined ? command : Effect.map(command, wrapIfRun)
        },
      ])
      return Object.freeze(Object.fromEntries(effects)) as EffectActorClient<Instance> // same methods, wrapped in Effects
    },
  }
}

/** Results are data, so only a run's handle has both a run's id and a method. */
function wrapIfRun(result: unknown): unknown {
  const run: RunHandle = Object(result)
  const isRun = typeof run.cancel === "function" && parseRunId(run.id) !== undefined
  return isRun ? effectRunOf(run.id, () => run) : result
}

function effectRunOf<Result>(id: string, recover: () => RunHandle<Result>): EffectRunHandle<Result> {
  let handle: RunHandle<Result> | undefined
  const ask = <Value>(send: (run: RunHandle<Result>, signal: AbortSignal) => Promise<Value>) =>
    Effect.suspend(() => {
      const wait = new AbortController()
      return call({
        run: async () => send((handle ??= recover()), wait.signal),
        interrupted: () => wait.abort(),
      })
    })
  return Object.freeze({
    id,
    result: () => ask((run, signal) => run.result({ signal })),
    status: () => ask((run) => run.status()),
    cancel: () => ask((run) => run.cancel()),
  })
}

function openSubscription<Event>(
  subscribe: () => runtime.EventSubscription<Event>,
): Effect.Effect<runtime.EventSubscription<Event>, EventError, Scope.Scope> {
  return Effect.acquireRelease(Effect.catchDefect(Effect.sync(subscribe), failIfEventError), (subscription) =>
    Effect.promise(async () => subscription[Symbol.asyncDispose]()),
  )
}

function eventStreamOf<Event>(
  subscription: runtime.EventSubscription<Event>,
): Stream.Stream<runtime.ReceivedEvent<Event>, EventError> {
  return streamOf(subscription, failIfEventError)
}

function streamOf<Value, Failure>(
  values: AsyncIterable<Value>,
  fail: (cause: unknown) => Effect.Effect<never, Failure>,
): Stream.Stream<Value, Failure> {
  return Stream.fromAsyncIterable(values, (cause) => cause).pipe(
    Stream.catch((cause) => Stream.fromEffect(fail(cause))),
  )
}

function failIfCallError(cause: unknown): Effect.Effect<never, CallError> {
  return cause instanceof LockstepError ? Effect.fail(cause as CallError) : Effect.die(cause) // the union lists every subclass
}

/** Any other cause, such as UnknownGroup, is a defect, as it is for a call. */
function failIfEventError(cause: unknown): Effect.Effect<never, EventError> {
  const isExpected = [CursorExpired, CursorDiverged, GroupMismatch, LockstepError].some(
    (one) => cause instanceof one,
  )
  return isExpected ? Effect.fail(cause as EventError) : Effect.die(cause) // a subscription has no other LockstepError
}

type Methods = Readonly<Record<string, (...args: ReadonlyArray<unknown>) => Promise<unknown>>>

function methodsOf(
  client: runtime.Client,
  actorClass: ActorClass,
  key: string,
  options?: runtime.ActorOptions,
): Methods {
  try {
    const methods: object = client.actor(actorClass, key, options)
    // Include the non-enumerable stubs, which report that a method has no decorator.
    const all = Object.entries(Object.getOwnPropertyDescriptors(methods)).map(([name, { value }]) => [
      name,
      value,
    ])
    return Object.fromEntries(all) as Methods // a client has only methods
  } catch (cause) {
    // Keys often come from user input, so an invalid key is a typed call error, not a defect.
    if (!(cause instanceof InvalidArgument)) throw cause
    const refuse = (): Promise<never> => Promise.reject(cause)
    return Object.fromEntries([...defineActor(actorClass).members.keys()].map((name) => [name, refuse]))
  }
}

/** Performs one actor call on behalf of an Effect. Invoked each time that Effect runs. */
interface CallRunner<Value> {
  run(retry: RetryMetadata): Promise<Value>
  /** Called when the Effect fiber is interrupted while it waits for `run`, the pending result of the call. */
  interrupted?(run: Promise<unknown>): void
}

/**
 * Wraps a call in an Effect that joins the current span's trace. A CallError becomes a typed failure; any
 * other rejection is a defect.
 */
function call<Value>(runner: CallRunner<Value>): Effect.Effect<Value, CallError> {
  return Effect.contextWith((services: Context.Context<never>) => {
    const span = exportedSpan(services)
    const run = (): Promise<Value> => runner.run(Context.get(services, Schedule.CurrentMetadata))
    return Effect.callback<Value, CallError>((resume) => {
      const result = span === undefined ? run() : runtime.withNonOpenTelemetryParentSpan(span, run)
      result.then(
        (value) => resume(Effect.succeed(value)),
        (cause: unknown) => resume(failIfCallError(cause)),
      )
      return Effect.sync(() => runner.interrupted?.(result))
    })
  })
}

/**
 * Returns the current tracing span if it can be exported to a tracing backend. Otherwise returns the nearest
 * ancestor span that can be exported, or undefined if there is none.
 */
function exportedSpan(services: Context.Context<never>): runtime.NonOpenTelemetrySpan | undefined {
  const isExported =
    Context.get(services, Tracer.Tracer) === Tracer.nativeTracer
      ? ({ _tag }: Tracer.AnySpan) => _tag === "ExternalSpan" // the native tracer exports nothing
      : ({ annotations }: Tracer.AnySpan) => !Context.get(annotations, Tracer.DisablePropagation)
  let span = Option.getOrUndefined(Context.getOption(services, Tracer.ParentSpan))
  while (span !== undefined && !isExported(span))
    span = span._tag === "Span" ? Option.getOrUndefined(span.parent) : undefined
  if (span === undefined) return undefined
  const { traceId, spanId, sampled: isSampled, _tag } = span
  return { traceId, spanId, isSampled, isRemote: _tag === "ExternalSpan" }
}
