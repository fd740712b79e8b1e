import { randomUUID } from "node:crypto"
import {
  type ActorClass,
  type ActorDefinition,
  Actors,
  type Callee,
  defineAll,
  Executor,
} from "@lockstep/actor"
import {
  ByteReader,
  ByteWriter,
  bytesOf,
  decodeOutcomes,
  genesisRoster,
  GroupName,
  NoQuorum,
  type Outcome,
  OutcomeUnknown,
  ReplicaId,
  type Slice,
  type Traits,
} from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { ClientCounts, ReplicationMode } from "@lockstep/replication"
import { ROOT_CONTEXT } from "@opentelemetry/api"
import { type Client, clientWith } from "../client/client.ts"
import { checkTogether, hostable } from "../group/hosting.ts"
import { remember } from "../client/retry.ts"
import { SoleWriter } from "./sole-writer.ts"
import { Waiting } from "../client/waiting.ts"

/** A command, and the machine's time. */
interface Executing {
  readonly callee: Callee
  readonly client: string
  /** Canonical bytes of the list of arguments. */
  readonly args: Buffer
  readonly number: number
  readonly nowMs: number
  readonly state: ReplicationMode["state"]
}

/** What a command came to; and what the actor threw, where that is no ActorError. */
interface Executed {
  readonly outcome: Outcome
  readonly thrown: unknown
}

/** One attempt to learn what a call comes to. */
export interface Attempt {
  /** The name of the class, as `@Replicated` says it. */
  readonly type: string
  readonly key: string
  readonly method: string
  /** 1 for the call itself, then one more whenever somebody waits for it again. */
  readonly attempt: number
}

/** What a group in memory does not do by itself. */
export interface InMemoryOptions {
  /** Milliseconds since 1970. Default: the machine's clock. */
  readonly clock?: () => number
  /** The name that `allow` and `context.callerName` see. Default: none. */
  readonly callerName?: string
  /**
   * Where it says so, an attempt ends as if too few replicas had answered in time: with NoQuorum, or OutcomeUnknown where there is a primary. The command
   * is executed all the same, once, and whoever waits for it again makes the next attempt. Default: every attempt is answered.
   */
  readonly isUndecided?: (attempt: Attempt) => boolean
}

/**
 * The client of a group that lives in this process alone, without a server and without replicas: for tests of code that calls actors. Arguments, results
 * and state are made bytes as in production, and commands are checked as on a developer's machine: they run twice where replicas would vote. Nothing is
 * late, and nothing fails but what the actors refuse, and what the options say. Throws DefinitionError.
 */
export function inMemory(actors: ReadonlyArray<ActorClass>, options: InMemoryOptions = {}): Client {
  const { clock = Date.now, isUndecided = () => false } = options
  const client = options.callerName === undefined ? CALLER : `${options.callerName}--${CALLER}`
  const definitions = defineAll(actors)
  const group = groupOf(definitions)
  for (const actorClass of actors) {
    hostable(actorClass, group)
    checkTogether(actorClass, actors[0] ?? actorClass)
  }
  const voted = new Voted(definitions)
  const once = new Once(definitions, clock)
  let number = 0
  let nowMs = 0
  const invoke = (callee: Callee, given: Slice, { traits, state }: ReplicationMode): Promise<unknown> => {
    const args = Buffer.from(bytesOf(given)) // the next call writes in the same place
    const executor = traits.executes === "all" ? voted : once
    nowMs = Math.max(nowMs, clock())
    const settle = ({ outcome, thrown }: Executed): Promise<unknown> =>
      new Promise((resolve, reject) => {
        const refuse = (error: unknown): void => {
          if (thrown !== undefined && error instanceof Error) error.cause = thrown
          reject(error)
        }
        const made = { parent: ROOT_CONTEXT, turn: undefined, place: 0 }
        new Waiting([callee, given, undefined], { resolve, reject: refuse }, made).settle(outcome)
      })
    const own = number++
    const answer = executor.run({ callee, client, args, number: own, nowMs, state }).then(settle)
    answer.catch(() => undefined) // whoever waits for it is told
    const request = [callee, given, undefined] as const
    const { type } = callee.definition
    const attempt = (count: number): Promise<unknown> => {
      if (!isUndecided({ type, key: callee.key, method: callee.member.name, attempt: count })) return answer
      const error = undecided(own, group, traits)
      const again = (): Promise<unknown> => attempt(count + 1)
      remember(error, { isClosed: false, invoke: again, retry: again }, request)
      return Promise.reject(error)
    }
    return attempt(1)
  }
  const callTo = (_: unknown, mode: ReplicationMode) => (callee: Callee, args: Slice) =>
    invoke(callee, args, mode)
  return clientWith({ group, callTo, ...ALONE }, actors[0])
}

/** Runs commands that replicas would vote on: the same way as they do. */
class Voted {
  readonly #actors: Actors
  readonly #writer = new ByteWriter()

  constructor(definitions: ReadonlyMap<string, ActorDefinition>) {
    this.#actors = new Actors({ definitions, determinism: "checked", callers: "named" })
  }

  async run({ callee, client, args, number, nowMs }: Executing): Promise<Executed> {
    const { definition, member, key } = callee
    const target = this.#actors.find(definition.type, member.name)
    if (typeof target === "string") return { outcome: unknown(target, callee), thrown: undefined }
    const position = { log: "memory", seq: number + 1, index: 0, nowMs, caller: client, session: 1, number }
    this.#writer.reset()
    this.#actors.execute(this.#writer, target, { key, readArgs: () => new ByteReader(args) }, position)
    const [outcome] = decodeOutcomes(this.#writer.take(), 1)
    const [uncaught] = this.#actors.takeUncaught()
    return { outcome: outcome as Outcome, thrown: uncaught?.error } // there is one
  }
}

/** Runs commands that one replica would, one at a time on each actor. */
class Once {
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #clock: () => number
  readonly #rows = new Map<string, Uint8Array>()
  readonly #writer = new SoleWriter()
  /** The end of the last one that was begun on each actor. */
  readonly #last = new Map<string, Promise<unknown>>()

  constructor(definitions: ReadonlyMap<string, ActorDefinition>, clock: () => number) {
    this.#definitions = definitions
    this.#clock = clock
  }

  run(executing: Executing): Promise<Executed> {
    const { definition, key } = executing.callee
    const id = `${definition.type}/${key}`
    const before = this.#last.get(id) ?? Promise.resolve()
    const executed = before.then(() => this.#execute(id, executing))
    this.#last.set(id, executed)
    return executed
  }

  #execute(id: string, { callee, client, args, number, nowMs, state }: Executing): Promise<Executed> {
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
        resolve({ outcome: outcome as Outcome, thrown }) // there is one
      }),
    )
  }
}

/** Who calls, as actors see it. */
const CALLER = "memory"

const NONE: ClientCounts = {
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

/** There are no replicas that could differ, and nothing that could be closed. */
const ALONE = {
  counts: () => NONE,
  session: () => "",
  converged: () => Promise.resolve(),
  close: () => Promise.resolve(),
}

function unknown(reason: "UnknownActor" | "UnknownMethod", { definition, member }: Callee): Outcome {
  return { _tag: "Refused", reason, detail: `this group hosts no ${definition.type}/${member.name}` }
}

/** The first replica alone was heard, or its answer was lost. */
function undecided(number: number, { replicas }: GroupDescriptor, { executes }: Traits) {
  const command = { partition: 0, session: 1, number }
  const about = { needed: 1, testimonies: [], missing: replicas.slice(0, 1), command }
  if (executes !== "all")
    return new OutcomeUnknown({
      ...about,
      detail: `The ${executes === "primary" ? "primary" : "replica"} did not answer in time.`,
    })
  const seq = number + 1
  const detail = `Too few equal answers came to the command at ${seq}.`
  return new NoQuorum({ ...about, needed: 2, missing: replicas.slice(1), seq, detail })
}

/** One that is large enough for all of them. */
function groupOf(definitions: ReadonlyMap<string, ActorDefinition>): GroupDescriptor {
  const count = Math.max(1, ...[...definitions.values()].map(({ mode }) => mode.replicas))
  const replicas = Array.from({ length: count }, (_, i) => ReplicaId(`r${i}`))
  return {
    group: GroupName("main"),
    replicas,
    rosters: [genesisRoster(replicas)],
    partitions: 1,
    logIds: ["memory"],
    entryBytesMax: 1024 * 1024,
    checkpointEveryBatches: Number.POSITIVE_INFINITY,
    checkpointEveryBytes: Number.POSITIVE_INFINITY,
  }
}
