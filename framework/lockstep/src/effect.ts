import "./node-version.ts"
import { type ActorClass, type ActorClient, define, type Overloads } from "@lockstep/actor"
import {
  type ActorError,
  type Diverged,
  InvalidArgument,
  LockstepError,
  type NoQuorum,
  type NotEnoughReplicas,
  type OutcomeUnknown,
  type Overloaded,
  recogniseCopies,
  type SessionExpired,
  type Forbidden,
} from "@lockstep/core"
import type { ReadQuorumOf, ReadsOf } from "@lockstep/replication"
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
  Tracer,
} from "effect"
import { Attempts, type Retrying } from "./attempts.ts"

/** Every way in which a call can end without a value. */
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

/**
 * The client of one actor: its methods, returning Effects with typed errors. A call is sent each time that its Effect is run, but for one case:
 * where a command ended undecided (NoQuorum, OutcomeUnknown, Diverged), the next run of the same Effect waits for that command, and sends no other. So
 * `deposit(1).pipe(Effect.retry(…))` deposits once. For another command, call the method again.
 *
 * - Where `Effect.retry` runs a whole program again because of such an error, the first call in it that equals the undecided one waits for that one.
 * - Interrupting a call stops the waiting: a command that was sent takes effect all the same. Where `Effect.retry` runs the same Effect again after an
 *   `Effect.timeout`, it waits for the same command.
 * - After SessionExpired nobody can know: `Effect.retry` gets the same error again. With an `idempotencyKey` the actor knows, and is asked.
 */
export type EffectActorClient<Instance> = {
  readonly [Name in keyof ActorClient<Instance>]: ActorClient<Instance>[Name] extends (
    ...args: infer Args
  ) => Promise<infer Result>
    ? Each<Overloads<ActorClient<Instance>[Name]>> & Run<Args, Result>
    : never
}

type Each<Signatures> = Signatures extends [
  [infer Args extends ReadonlyArray<unknown>, Promise<infer Result>],
  ...infer Rest,
]
  ? Run<Args, Result> & Each<Rest>
  : unknown
type Run<Args extends ReadonlyArray<unknown>, Result> = (...args: Args) => Effect.Effect<Result, CallError>

/** A connection to one replica group, whose calls are Effects. */
export interface EffectClient {
  /** The client of one actor. A key that is none fails each of its calls; a class that is none of an actor's throws. */
  readonly actor: <Instance extends object, Way = unknown>(
    actorClass: ActorClass<Instance> & { readonly mode?: Way },
    key: string,
    options?: runtime.ActorOptions<ReadsOf<Way>, ReadQuorumOf<Way>>,
  ) => EffectActorClient<Instance>
  /** Waits again for a command that ended undecided; it is never executed twice. `retry<number>(error)` says what the call returns. */
  readonly retry: {
    <Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Effect.Effect<NoInfer<Result>, CallError>
    // said twice, as in runtime.Client
    <Result = unknown>(error: NoQuorum | OutcomeUnknown | Diverged): Effect.Effect<NoInfer<Result>, CallError>
  }
  /** The same connection, for code that uses promises. */
  readonly promises: runtime.Client
}

/** A connection to one replica group, as a service. */
export class Lockstep extends Context.Service<Lockstep, EffectClient>()("lockstep/effect/Lockstep") {
  static readonly layer = (options: runtime.ConnectOptions): Layer.Layer<Lockstep, ConnectError> =>
    Layer.effect(Lockstep, connect(options))

  /** The same, with options that the program is configured with. Default: {@link fromEnvironment}. */
  static readonly layerConfig = (
    config: Config.Wrap<runtime.ConnectOptions> = fromEnvironment,
  ): Layer.Layer<Lockstep, ConnectError | Config.ConfigError> =>
    Layer.effect(Lockstep, Effect.flatMap(Config.unwrap(config), connect))

  /**
   * The same service for tests, without a server: these classes run in this process, each layer with actors of its own. Arguments, results and state
   * are made bytes as in production, and commands that replicas would vote on run twice, so that what differs is found. `context.now` is the time of the
   * Effect that builds the layer, which `TestClock` sets.
   *
   * Every call is answered, but for those of `isUndecided`: such as `({ method, attempt }) => method === "deposit" && attempt < 3`, after which `deposit` is
   * answered at its third attempt.
   *
   * Dies with DefinitionError for classes that no group could host together.
   */
  static readonly layerTest = (
    actors: ReadonlyArray<ActorClass>,
    options: Pick<runtime.InMemoryOptions, "isUndecided"> = {},
  ): Layer.Layer<Lockstep> =>
    Layer.effect(
      Lockstep,
      Clock.clockWith((clock) =>
        Effect.acquireRelease(
          Effect.sync(() =>
            runtime.inMemory(actors, { ...options, clock: () => clock.currentTimeMillisUnsafe() }),
          ),
          (client) => Effect.promise(() => client.close()),
        ),
      ).pipe(Effect.map(effectClient)),
    )
}

/**
 * What the replica program is configured with, too: `LOCKSTEP_SERVERS`, comma separated, and where they are set `LOCKSTEP_GROUP`, `LOCKSTEP_USER`,
 * `LOCKSTEP_PASSWORD`, `LOCKSTEP_KEY_FILE`, and `LOCKSTEP_TLS_CA_FILE`, `_CERT_FILE` and `_KEY_FILE`.
 */
export const fromEnvironment: Config.Config<runtime.ConnectOptions> = Config.all({
  servers: Config.Array(Schema.Trim.check(Schema.isNonEmpty()), "LOCKSTEP_SERVERS"),
  group: Config.option(Config.String("LOCKSTEP_GROUP")),
  user: Config.option(Config.String("LOCKSTEP_USER")),
  password: Config.option(Config.String("LOCKSTEP_PASSWORD")),
  keyFile: Config.option(Config.String("LOCKSTEP_KEY_FILE")),
  tls: Config.all({
    caFile: Config.option(Config.String("LOCKSTEP_TLS_CA_FILE")),
    certFile: Config.option(Config.String("LOCKSTEP_TLS_CERT_FILE")),
    keyFile: Config.option(Config.String("LOCKSTEP_TLS_KEY_FILE")),
  }).pipe(Config.map(Record.getSomes)),
}).pipe(
  Config.map(({ servers, tls, ...others }) =>
    Object.assign({ servers }, Record.getSomes(others), Object.keys(tls).length > 0 ? { tls } : {}),
  ),
)

/** The group could not be reached, is not there, or is not safe to use: `cause` says which, by its class. Nothing was sent. */
export class ConnectError extends Error {
  readonly _tag = "ConnectError"
  override readonly name = "ConnectError"
}
recogniseCopies({ ConnectError })

/** Connects to a replica group, until the scope closes. It may be interrupted, or given a timeout: a group may take long to answer. */
export function connect(
  options: runtime.ConnectOptions,
): Effect.Effect<EffectClient, ConnectError, Scope.Scope> {
  return Effect.acquireRelease(open(options), (client) => Effect.promise(() => client.close()), {
    interruptible: true,
  }).pipe(Effect.map(effectClient))
}

/** Where it is interrupted, nobody waits for the connection, which is closed if it comes after all. */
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
    retry: (error) => call({ run: () => client.retry(error) }),
    actor: <Instance extends object>(
      actorClass: ActorClass<Instance>,
      key: string,
      options?: runtime.ActorOptions,
    ) => {
      const { members } = define(actorClass)
      const effects = Object.entries(methodsOf(client, actorClass, key, options)).map(([name, method]) => [
        name,
        (...args: Array<unknown>) => {
          const send = (): Promise<unknown> => method(...args)
          // what an earlier query would say was true then
          if (members.get(name)?.kind === "query") return call({ run: send })
          const { idempotencyKey } = options ?? {}
          return call(new Attempts({ client, callee: [actorClass, key, name], idempotencyKey, args, send }))
        },
      ])
      return Object.freeze(Object.fromEntries(effects)) as EffectActorClient<Instance> // the same methods, each made an Effect
    },
  }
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
    // those, too, that are not listed, and only say that they have no decorator
    const all = Object.entries(Object.getOwnPropertyDescriptors(methods)).map(([name, { value }]) => [
      name,
      value,
    ])
    return Object.fromEntries(all) as Methods // a client has nothing else
  } catch (cause) {
    // keys come from anywhere: a wrong one is an error of the call, and no defect of the program
    if (!(cause instanceof InvalidArgument)) throw cause
    const refuse = (): Promise<never> => Promise.reject(cause)
    return Object.fromEntries([...define(actorClass).members.keys()].map((name) => [name, refuse]))
  }
}

/** Who makes a call whenever its Effect is run. */
interface Runner {
  run(retrying: Retrying): Promise<unknown>
  /** Nobody waits for this run any more. */
  interrupted?(run: Promise<unknown>): void
}

/** What a call rejects with is a CallError; anything else is a bug, and dies. It is part of the trace of the current span. */
function call(runner: Runner): Effect.Effect<unknown, CallError> {
  return Effect.contextWith((services: Context.Context<never>) => {
    const span = exportedSpan(services)
    const run = (): Promise<unknown> => runner.run(Context.get(services, Schedule.CurrentMetadata))
    return Effect.callback<unknown, CallError>((resume) => {
      const answer = span === undefined ? run() : runtime.joining(span, run)
      answer.then(
        (value) => resume(Effect.succeed(value)),
        (cause: unknown) =>
          resume(cause instanceof LockstepError ? Effect.fail(cause as CallError) : Effect.die(cause)), // the union lists every subclass
      )
      return Effect.sync(() => runner.interrupted?.(answer))
    })
  })
}

/** The current span, or the nearest one above it that somebody exports, or may have. */
function exportedSpan(services: Context.Context<never>): runtime.ForeignSpan | undefined {
  const isExported =
    Context.get(services, Tracer.Tracer) === Tracer.nativeTracer
      ? ({ _tag }: Tracer.AnySpan) => _tag === "ExternalSpan" // spans of that tracer go nowhere
      : ({ annotations }: Tracer.AnySpan) => !Context.get(annotations, Tracer.DisablePropagation)
  let span = Option.getOrUndefined(Context.getOption(services, Tracer.ParentSpan))
  while (span !== undefined && !isExported(span))
    span = span._tag === "Span" ? Option.getOrUndefined(span.parent) : undefined
  if (span === undefined) return undefined
  const { traceId, spanId, sampled: isSampled, _tag } = span
  return { traceId, spanId, isSampled, isRemote: _tag === "ExternalSpan" }
}
