import {
  type ActorClass,
  type ActorDefinition,
  type ActorCallTarget,
  defineActor,
  defineActors,
  type EffectAttempt,
  usesMessaging,
  Injector,
  type Provider,
} from "@lockstep/actor"
import {
  bytesOf,
  decodeOutcomes,
  initialRoster,
  GroupName,
  NoQuorum,
  type Outcome,
  OutcomeUnknown,
  ReplicaId,
  type ByteSlice,
  type ModeTraits,
  Partition,
} from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { ClientCounts, ReplicationMode } from "@lockstep/replication"
import { ROOT_CONTEXT } from "@opentelemetry/api"
import { type Client, type ClientBackend, createClient, type GroupBackend } from "../client/client.ts"
import { splitClasses } from "../group/class-split.ts"
import { replicationModeOf } from "../classes/hosting.ts"
import { rememberFailedCall } from "../client/retry.ts"
import { providersOf } from "../effects/effect-runner.ts"
import { InMemoryMessaging } from "./in-memory-messaging.ts"
import {
  type InMemoryCall,
  type InMemoryResult,
  SingleReplicaRunner,
  StateMachineRunner,
} from "./in-memory-runners.ts"
import { PendingCall } from "../client/pending-call.ts"

/** Identifies one attempt of a call to an in-memory client. */
export interface CallAttempt {
  /** The class name given to `@Replicated`. */
  readonly type: string
  /** The actor's key. */
  readonly key: string
  /** The method's name. */
  readonly method: string
  /** 1 for the original call, incremented by each retry. */
  readonly attempt: number
}

/** Options for an in-memory client. */
export interface InMemoryOptions {
  /** Returns the time in milliseconds since the Unix epoch. Default: `Date.now()`, which a test may fake. */
  readonly clock?: () => number
  /**
   * The caller's name. Actors see it as `context.callerName`, and their `allow` access rules are checked
   * against it. Default: none.
   */
  readonly callerName?: string
  /** Values for `context.inject()`, from `provide()`. Default: each dependency creates its own value. */
  readonly dependencies?: ReadonlyArray<Provider>
  /**
   * Functions that replace the outside effects of workflows, by the name given to `context.run()`, such as
   * `{ mail: () => "sent" }`. Any other effect runs as written. Default: none.
   */
  readonly effects?: Readonly<Record<string, (attempt: EffectAttempt) => unknown>>
  /**
   * Injects timeouts. If this returns true, the attempt fails with NoQuorum (`stateMachine`) or
   * OutcomeUnknown (other modes). The command is still executed exactly once, and a retry makes the next
   * attempt. Default: no attempt times out.
   */
  readonly isUndecided?: (attempt: CallAttempt) => boolean
}

/**
 * Creates a client that runs actors in this process, without a server or replicas, for testing code that
 * calls actors. The classes may have any modes. Arguments, results and state are serialised as in production. State machine commands run
 * twice to detect nondeterminism, as in development. There are no delays or failures, except actor errors and
 * those injected through `options`. Throws DefinitionError.
 *
 * All groups are linked. Timers follow `clock`, and those that are due fire before the next call. Synchronous
 * message handlers have run when the sending call returns. Dead letters are written to stderr.
 *
 * Workflows run too. If `clock` jumps, open runs follow it from one due time to the next, and running effects do not
 * time out.
 *
 * @example
 * ```ts
 * import { Command, Replicated } from "lockstep"
 * import { createInMemoryClient } from "lockstep/testing"
 *
 * @Replicated({ name: "Counter" })
 * class Counter {
 *   count = 0
 *
 *   @Command()
 *   increment(): number {
 *     return ++this.count
 *   }
 * }
 *
 * await using client = createInMemoryClient([Counter])
 * console.log(await client.actor(Counter, "visits").increment())
 * ```
 */
export function createInMemoryClient(
  actors: ReadonlyArray<ActorClass>,
  options: InMemoryOptions = {},
): Client {
  const { clock = () => Date.now(), isUndecided = () => false } = options
  const client = options.callerName === undefined ? CALLER : `${options.callerName}--${CALLER}`
  const definitions = defineActors(actors)
  const group = groupOf(definitions)
  for (const actorClass of actors) replicationModeOf(actorClass)
  const assignment = splitClasses(actors, group.group, new Map()) // rejects what a host rejects
  const groups = new Map(
    [...assignment].flatMap(([name, classes]) =>
      classes.map((one) => [defineActor(one).type, GroupName(name)]),
    ),
  )
  const injector = new Injector(providersOf(options))
  const engine = new InMemoryEngine({ definitions, groups, client, clock, injector })
  const invoke = (callee: ActorCallTarget, given: ByteSlice, mode: ReplicationMode): Promise<unknown> => {
    const args = Buffer.from(bytesOf(given)) // copied: the next call reuses the buffer
    const settle = ({ outcome, thrown }: InMemoryResult): Promise<unknown> =>
      new Promise((resolve, reject) => {
        const refuse = (error: unknown): void => {
          if (thrown !== undefined && error instanceof Error) error.cause = thrown
          reject(error)
        }
        const decoded = decodeOutcomes(outcome, 1, [{ form: callee.definition.values.wire }])[0] as Outcome // exactly one was decoded
        const made = { parent: ROOT_CONTEXT, turn: undefined, place: 0 }
        new PendingCall([callee, given, undefined], { resolve, reject: refuse }, made).settle(decoded)
      })
    const { number: own, result } = engine.call(callee, args, mode)
    const answer = result.then(settle)
    answer.catch(() => undefined) // the error reaches the caller through `attempt`
    const request = [callee, given, undefined] as const
    const { type } = callee.definition
    const attempt = (count: number): Promise<unknown> => {
      if (!isUndecided({ type, key: callee.key, method: callee.member.name, attempt: count })) return answer
      const error = undecidedError(own, group, mode.traits)
      const nextAttempt = (): Promise<unknown> => attempt(count + 1)
      rememberFailedCall(error, { isClosed: false, invoke: nextAttempt, retry: nextAttempt }, request)
      return Promise.reject(error)
    }
    return attempt(1)
  }
  const callTo = (_: unknown, mode: ReplicationMode) => (callee: ActorCallTarget, args: ByteSlice) =>
    invoke(callee, args, mode)
  const backend = backendOf({ group, callTo, events: engine.messaging?.events }, definitions)
  const close = async (): Promise<void> => {
    engine.messaging?.close()
    await injector.close()
  }
  return createClient({ ...backend, close })
}

/** Executes each call and each message with the runner of its class's mode. */
class InMemoryEngine {
  /** Undefined unless a class has `messaging: true`. */
  readonly messaging: InMemoryMessaging | undefined
  readonly #client: string
  readonly #clock: () => number
  readonly #stateMachine: StateMachineRunner
  readonly #singleReplica: SingleReplicaRunner
  #number = 0
  #nowMs = 0

  constructor(options: {
    readonly definitions: ReadonlyMap<string, ActorDefinition>
    readonly groups: ReadonlyMap<string, GroupName>
    readonly client: string
    readonly clock: () => number
    readonly injector: Injector
  }) {
    const { definitions, clock } = options
    this.#client = options.client
    this.#clock = clock
    this.#stateMachine = new StateMachineRunner(definitions, (type) => options.groups.get(type) ?? "")
    this.#singleReplica = new SingleReplicaRunner(
      definitions,
      () => this.messaging?.workflows?.now() ?? clock(),
      options.injector,
    )
    if (!usesMessaging(definitions)) return
    this.messaging = new InMemoryMessaging({
      ...options,
      actors: this.#stateMachine.actors,
      now: () => this.#now(),
      run: (message, done) => {
        const executes = definitions.get(message.type)?.mode.traits.executes ?? "all"
        this.#run({ ...message, kind: "command", state: undefined }, executes, done)
      },
    })
  }

  /** Timers that are due fire before the call, and the call's messages start before it returns. */
  call(
    { definition: { type }, key, member }: ActorCallTarget,
    args: Buffer,
    { traits, state }: ReplicationMode,
  ): { readonly number: number; readonly result: Promise<InMemoryResult> } {
    this.messaging?.deliver()
    const number = this.#number
    const outcome = this.messaging?.answer({ type, key, member: member.name, args })
    if (outcome !== undefined)
      return { number, result: Promise.resolve({ outcome, thrown: undefined, actions: undefined }) }
    const result = new Promise<InMemoryResult>((resolve) =>
      this.#run(
        { type, key, member: member.name, kind: member.kind, args, state },
        traits.executes,
        (ended) => {
          if (ended.actions !== undefined) this.messaging?.record({ type, key }, ended.actions)
          resolve(ended)
        },
      ),
    )
    return { number, result }
  }

  #run(
    call: Omit<InMemoryCall, "client" | "number" | "nowMs" | "outbox">,
    executes: ModeTraits["executes"],
    done: (result: InMemoryResult) => void,
  ): void {
    const place = { client: this.#client, number: this.#number++, nowMs: this.#now() }
    const runner = executes === "all" ? this.#stateMachine : this.#singleReplica
    runner.run({ ...call, ...place, outbox: this.messaging?.outbox }, done)
  }

  #now(): number {
    return (this.#nowMs = Math.max(this.#nowMs, this.messaging?.workflows?.now() ?? this.#clock()))
  }
}

/** One fictitious group serves all classes, whatever their modes. It has no replicas and no connection. */
function backendOf(
  hosted: Pick<GroupBackend, "group" | "callTo" | "events">,
  definitions: ReadonlyMap<string, ActorDefinition>,
): Omit<ClientBackend, "close"> {
  const backendFor = ({ type }: ActorDefinition): GroupBackend => {
    const mode = definitions.get(type)?.mode
    return {
      ...hosted,
      partitionOf: () => Partition(0),
      agreedMode: () => mode && { kind: mode.kind, reads: mode.traits.reads },
    }
  }
  return {
    group: hosted.group,
    groupOf: backendFor,
    likelyGroupOf: backendFor,
    withGroupOf: (definition, send) => send(backendFor(definition)),
    counts: ZERO_COUNTS,
    session: "",
    converged: () => Promise.resolve(),
  }
}

/** The client id that actors see. */
const CALLER = "memory"

const ZERO_COUNTS: ClientCounts = {
  batches: 0,
  commands: 0,
  matched: 0,
  matches: new Map(),
  dissents: new Map(),
  strangers: 0,
  appendedAgain: 0,
  asked: 0,
  waiting: 0,
  unsent: 0,
}

/**
 * Builds the error for a simulated timeout. In `stateMachine` mode this is NoQuorum, as if only the first
 * replica had voted. In other modes it is OutcomeUnknown, as if the replica's reply had been lost.
 */
function undecidedError(number: number, { replicas }: GroupDescriptor, { executes }: ModeTraits) {
  const command = { partition: 0, session: 1, number }
  const about = { needed: 1, testimonies: [], missing: replicas.slice(0, 1), command }
  if (executes !== "all")
    return new OutcomeUnknown({
      ...about,
      detail: `The ${executes === "primary" ? "primary" : "replica"} did not reply in time.`,
    })
  const seq = number + 1
  const detail = `Too few replicas returned the same result for the command at log position ${seq}.`
  return new NoQuorum({ ...about, needed: 2, missing: replicas.slice(1), seq, detail })
}

/** Describes a fictitious group with enough replicas for all the classes. */
function groupOf(definitions: ReadonlyMap<string, ActorDefinition>): GroupDescriptor {
  const count = Math.max(1, ...[...definitions.values()].map(({ mode }) => mode.replicas))
  const replicas = Array.from({ length: count }, (_, i) => ReplicaId(`r${i}`))
  return {
    group: GroupName("main"),
    replicas,
    rosters: [initialRoster(replicas)],
    partitions: 1,
    logIds: ["memory"],
    entryBytesMax: 1024 * 1024,
    checkpointEveryBatches: Number.POSITIVE_INFINITY,
    checkpointEveryBytes: Number.POSITIVE_INFINITY,
  }
}
