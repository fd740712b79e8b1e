import { randomUUID } from "node:crypto"
import {
  type ActorClass,
  type ActorDefinition,
  ActorTable,
  type ActorCallTarget,
  defineActors,
  Executor,
} from "@lockstep/actor"
import {
  ByteReader,
  ByteWriter,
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
} from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { ClientCounts, ReplicationMode } from "@lockstep/replication"
import { ROOT_CONTEXT } from "@opentelemetry/api"
import { type Client, type ClientBackend, createClient, type GroupBackend } from "../client/client.ts"
import { splitClasses } from "../group/class-split.ts"
import { replicationModeOf } from "../group/hosting.ts"
import { rememberFailedCall } from "../client/retry.ts"
import { SingleCrdtWriter } from "./single-crdt-writer.ts"
import { PendingCall } from "../client/pending-call.ts"

/** A call to execute in memory, with the current time. */
interface InMemoryCall {
  readonly callee: ActorCallTarget
  readonly client: string
  /** The argument list in canonical encoding. */
  readonly args: Buffer
  readonly number: number
  readonly nowMs: number
  readonly state: ReplicationMode["state"]
}

/** The outcome of a call, and the value that the actor threw if it was not an ActorError. */
interface InMemoryResult {
  readonly outcome: Outcome
  readonly thrown: unknown
}

/** Identifies one attempt of a call to an in-memory client. */
export interface CallAttempt {
  /** The class name given to `@Replicated`. */
  readonly type: string
  readonly key: string
  readonly method: string
  /** 1 for the original call, incremented by each retry. */
  readonly attempt: number
}

/** Options for an in-memory client. */
export interface InMemoryOptions {
  /** Returns the time in milliseconds since the Unix epoch. Default: the system clock. */
  readonly clock?: () => number
  /**
   * The caller's name. Actors see it as `context.callerName`, and their `allow` access rules are checked
   * against it. Default: none.
   */
  readonly callerName?: string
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
 */
export function createInMemoryClient(
  actors: ReadonlyArray<ActorClass>,
  options: InMemoryOptions = {},
): Client {
  const { clock = Date.now, isUndecided = () => false } = options
  const client = options.callerName === undefined ? CALLER : `${options.callerName}--${CALLER}`
  const definitions = defineActors(actors)
  const group = groupOf(definitions)
  for (const actorClass of actors) replicationModeOf(actorClass)
  splitClasses(actors, group.group, new Map()) // rejects what a host rejects
  const stateMachineRunner = new StateMachineRunner(definitions)
  const singleReplicaRunner = new SingleReplicaRunner(definitions, clock)
  let number = 0
  let nowMs = 0
  const invoke = (
    callee: ActorCallTarget,
    given: ByteSlice,
    { traits, state }: ReplicationMode,
  ): Promise<unknown> => {
    const args = Buffer.from(bytesOf(given)) // copied: the next call reuses the buffer
    const executor = traits.executes === "all" ? stateMachineRunner : singleReplicaRunner
    nowMs = Math.max(nowMs, clock())
    const settle = ({ outcome, thrown }: InMemoryResult): Promise<unknown> =>
      new Promise((resolve, reject) => {
        const refuse = (error: unknown): void => {
          if (thrown !== undefined && error instanceof Error) error.cause = thrown
          reject(error)
        }
        const made = { parent: ROOT_CONTEXT, turn: undefined, place: 0 }
        new PendingCall([callee, given, undefined], { resolve, reject: refuse }, made).settle(outcome)
      })
    const own = number++
    const answer = executor.run({ callee, client, args, number: own, nowMs, state }).then(settle)
    answer.catch(() => undefined) // the error reaches the caller through `attempt`
    const request = [callee, given, undefined] as const
    const { type } = callee.definition
    const attempt = (count: number): Promise<unknown> => {
      if (!isUndecided({ type, key: callee.key, method: callee.member.name, attempt: count })) return answer
      const error = undecidedError(own, group, traits)
      const nextAttempt = (): Promise<unknown> => attempt(count + 1)
      rememberFailedCall(error, { isClosed: false, invoke: nextAttempt, retry: nextAttempt }, request)
      return Promise.reject(error)
    }
    return attempt(1)
  }
  const callTo = (_: unknown, mode: ReplicationMode) => (callee: ActorCallTarget, args: ByteSlice) =>
    invoke(callee, args, mode)
  return createClient(backendOf({ group, callTo }, definitions))
}

/** One fictitious group serves all classes, whatever their modes. It has no replicas and no connection. */
function backendOf(
  hosted: Pick<GroupBackend, "group" | "callTo">,
  definitions: ReadonlyMap<string, ActorDefinition>,
): ClientBackend {
  const backendFor = ({ type }: ActorDefinition): GroupBackend => {
    const mode = definitions.get(type)?.mode
    return { ...hosted, agreedMode: () => mode && { kind: mode.kind, reads: mode.traits.reads } }
  }
  return {
    group: hosted.group,
    groupOf: backendFor,
    likelyGroupOf: backendFor,
    withGroupOf: (definition, send) => send(backendFor(definition)),
    counts: ZERO_COUNTS,
    session: "",
    converged: () => Promise.resolve(),
    close: () => Promise.resolve(),
  }
}

/** Runs `stateMachine` calls with the same executor as a replica. */
class StateMachineRunner {
  readonly #actors: ActorTable
  readonly #writer = new ByteWriter()

  constructor(definitions: ReadonlyMap<string, ActorDefinition>) {
    this.#actors = new ActorTable({ definitions, determinism: "checked", callers: "named" })
  }

  async run({ callee, client, args, number, nowMs }: InMemoryCall): Promise<InMemoryResult> {
    const { definition, member, key } = callee
    const target = this.#actors.find(definition.type, member.name)
    if (typeof target === "string")
      return { outcome: unknownTargetOutcome(target, callee), thrown: undefined }
    const position = { log: "memory", seq: number + 1, index: 0, nowMs, caller: client, session: 1, number }
    this.#writer.reset()
    this.#actors.execute(this.#writer, target, { key, readArgs: () => new ByteReader(args) }, position)
    const [outcome] = decodeOutcomes(this.#writer.take(), 1)
    const [uncaught] = this.#actors.takeUncaught()
    return { outcome: outcome as Outcome, thrown: uncaught?.error } // exactly one was decoded
  }
}

/** Runs calls for modes that execute on a single replica, one call at a time per actor. */
class SingleReplicaRunner {
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #clock: () => number
  readonly #rows = new Map<string, Uint8Array>()
  readonly #writer = new SingleCrdtWriter()
  /** For each actor id, a promise that resolves when that actor's most recently queued call has finished. */
  readonly #last = new Map<string, Promise<unknown>>()

  constructor(definitions: ReadonlyMap<string, ActorDefinition>, clock: () => number) {
    this.#definitions = definitions
    this.#clock = clock
  }

  run(executing: InMemoryCall): Promise<InMemoryResult> {
    const { definition, key } = executing.callee
    const id = `${definition.type}/${key}`
    const before = this.#last.get(id) ?? Promise.resolve()
    const executed = before.then(() => this.#execute(id, executing))
    this.#last.set(id, executed)
    return executed
  }

  #execute(
    id: string,
    { callee, client, args, number, nowMs, state }: InMemoryCall,
  ): Promise<InMemoryResult> {
    const { definition, member, key } = callee
    let thrown: unknown
    const executor = new Executor({
      definitions: this.#definitions,
      callers: "named",
      clock: this.#clock,
      random: Math.random,
      uuid: randomUUID,
      ...(state && { state }),
      onUncaught: ({ error }) => {
        thrown = error
      },
    })
    const execution = {
      token: 0,
      client,
      session: 1,
      number,
      actors: [{ type: definition.type, key, id, row: this.#rows.get(id) }],
      commands: [{ actor: 0, member: member.name, args, trace: undefined }],
      room: Number.POSITIVE_INFINITY,
      kind: member.kind,
      writer: state && this.#writer.name,
    }
    return new Promise((resolve) =>
      executor.run(execution, ({ outcomes, rows: [row] }) => {
        if (row !== undefined)
          this.#rows.set(id, state === undefined ? row : this.#writer.apply(this.#rows.get(id), row, nowMs))
        const [outcome] = decodeOutcomes(outcomes, 1)
        resolve({ outcome: outcome as Outcome, thrown }) // exactly one was decoded
      }),
    )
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

function unknownTargetOutcome(
  reason: "UnknownActor" | "UnknownMethod",
  { definition, member }: ActorCallTarget,
): Outcome {
  return { _tag: "Refused", reason, detail: `this group does not host ${definition.type}.${member.name}` }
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
