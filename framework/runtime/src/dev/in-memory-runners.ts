import { randomUUID } from "node:crypto"
import {
  type ActorDefinition,
  actorRowId,
  ActorTable,
  type BucketKeys,
  type Action,
  Executor,
  isDeletedRow,
  isTombstone,
  KeyIndex,
  LONE_PARTITION,
  type PartitionFacts,
  type ReceivedMessage,
  type Injector,
} from "@lockstep/actor"
import { ByteWriter, ReplicaId, SEMANTICS_VERSION, writeRefusedOutcome, sliceOf } from "@lockstep/core"
import type { ReplicationMode, TransactionalOutbox } from "@lockstep/replication"
import { CrdtDocument, HybridClock, VersionVector, WriterId } from "@lockstep/replication/crdt"
import { PRINTING_OBSERVER } from "./actor-log-printer.ts"

/** A call or a message to execute in memory, with the current time. */
export interface InMemoryCall {
  readonly type: string
  readonly key: string
  readonly member: string
  readonly kind: "command" | "query"
  readonly client: string
  /** The argument list in canonical encoding. */
  readonly args: Buffer
  readonly number: number
  readonly nowMs: number
  readonly state: ReplicationMode["state"]
  /** Undefined if no class uses messaging. */
  readonly outbox: TransactionalOutbox | undefined
  readonly message?: ReceivedMessage
  /** Returns false if a message has been cancelled while it waited for its actor. */
  readonly isWanted?: () => boolean
}

export interface InMemoryResult {
  readonly outcome: Uint8Array
  /** The value that the actor threw, if it was not an ActorError. */
  readonly thrown: unknown
  /** Undefined unless a command's changes were kept. */
  readonly actions: ReadonlyArray<Action> | undefined
}

/** Executes the calls of some modes. */
export interface InMemoryRunner {
  /** Calls `done` once the call has ended, unless it is no longer wanted. That may be before `run` returns. */
  run(call: InMemoryCall, done: (result: InMemoryResult) => void): void
}

/** Runs `stateMachine` calls with the same executor as a replica. */
export class StateMachineRunner implements InMemoryRunner {
  readonly actors: ActorTable
  readonly #writer = new ByteWriter()
  readonly #groupOf: PartitionFacts["groupOf"]

  constructor(definitions: ReadonlyMap<string, ActorDefinition>, groupOf: PartitionFacts["groupOf"]) {
    this.#groupOf = groupOf
    this.actors = new ActorTable({ definitions, determinism: "checked", callers: "named" })
  }

  run(call: InMemoryCall, done: (result: InMemoryResult) => void): void {
    const { type, key, member, client, args, number, nowMs, outbox, message } = call
    const target = this.actors.find(type, member, SEMANTICS_VERSION, message)
    const hasOpenRuns: PartitionFacts["hasOpenRuns"] = (actor) => outbox?.runs.hasOpen(actor) === true
    const position = {
      log: "memory",
      seq: number + 1,
      index: 0,
      nowMs,
      caller: client,
      session: 1,
      number,
      routes: outbox?.routes,
      message,
      observer: PRINTING_OBSERVER,
      hasOpenRuns: hasOpenRuns(call),
      facts: { ...LONE_PARTITION, groupOf: this.#groupOf, hasOpenRuns },
    }
    const command = { key, ...sliceOf(args) }
    let actions: InMemoryResult["actions"]
    this.#writer.reset()
    if (typeof target === "string")
      writeRefusedOutcome(this.#writer, target, `this group does not host ${type}.${member}`)
    else actions = this.actors.execute(this.#writer, target, command, position)
    const [uncaught] = this.actors.takeUncaught()
    done({ outcome: this.#writer.take(), thrown: uncaught?.error, actions })
  }
}

/** Runs calls for modes that execute on a single replica, one call at a time per actor. */
export class SingleReplicaRunner implements InMemoryRunner {
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #clock: () => number
  readonly #injector: Injector
  readonly #rows = new Map<string, Uint8Array>()
  readonly #writer = new SingleCrdtWriter()
  /** For each busy actor, a promise that resolves when its most recently queued call has finished. */
  readonly #last = new Map<string, Promise<unknown>>()

  constructor(definitions: ReadonlyMap<string, ActorDefinition>, clock: () => number, injector: Injector) {
    this.#injector = injector
    this.#definitions = definitions
    this.#clock = clock
  }

  /** A message for an idle actor starts at once, so that a chain of synchronous handlers ends before the next call. */
  run(call: InMemoryCall, done: (result: InMemoryResult) => void): void {
    const id = actorRowId(call.type, call.key)
    const before = this.#last.get(id) ?? (call.message === undefined ? Promise.resolve() : undefined)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#last.set(id, promise)
    const end = (result?: InMemoryResult): void => {
      if (this.#last.get(id) === promise) this.#last.delete(id)
      resolve()
      if (result !== undefined) done(result)
    }
    const start = (): void => (call.isWanted?.() === false ? end() : this.#execute(id, call, end))
    if (before === undefined) start()
    else void before.then(start)
  }

  #execute(id: string, call: InMemoryCall, done: (result: InMemoryResult) => void): void {
    const { type, key, member, kind, client, args, number, nowMs, state, outbox, message } = call
    let thrown: unknown
    const executor = new Executor({
      definitions: this.#definitions,
      callers: "named",
      clock: this.#clock,
      random: Math.random,
      uuid: randomUUID,
      observer: PRINTING_OBSERVER,
      injector: this.#injector,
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
      actors: [{ type, key, id, row: this.#rows.get(id) }],
      commands: [{ actor: 0, member, args, trace: undefined, message }],
      room: Number.POSITIVE_INFINITY,
      kind,
      writer: state && this.#writer.name,
      routes: outbox?.routes,
      keysOf: () => this.#keysOf(call),
      readRow: (page: string) => this.#rows.get(page),
      lacksDisk: true,
    }
    executor.run(execution, ({ outcomes, rows: [row], pages = [], actions }) => {
      if (row !== undefined) this.#store(id, state ? this.#writer.apply(this.#rows.get(id), row, nowMs) : row)
      for (const page of pages) this.#store(page.id, page.bytes)
      done({ outcome: outcomes, thrown, actions: actions?.[0] })
    })
  }

  #store(id: string, row: Uint8Array): void {
    if (isDeletedRow(row)) this.#rows.delete(id)
    else this.#rows.set(id, row)
  }

  #keysOf({ type, state }: InMemoryCall): BucketKeys {
    return new KeyIndex(undefined, () => this.#rows.keys()).keysOf(type, (id) => {
      const row = this.#rows.get(id)
      return (
        row !== undefined && (state === undefined ? !isTombstone(row) : CrdtDocument.decode(row).hasContent)
      )
    })
  }
}

/**
 * Applies CRDT operations to the stored state of actors, for the in-memory test client. That client is the
 * only writer, so no two commands are concurrent.
 */
class SingleCrdtWriter {
  readonly name = WriterId(ReplicaId("r0"), "memory")
  readonly #seen = new VersionVector()
  readonly #clock = new HybridClock(this.name)

  /**
   * Applies encoded CRDT `operations` to an actor's encoded state (`row`), and returns the new encoded state.
   */
  apply(row: Uint8Array | undefined, operations: Uint8Array, wallMs: number): Uint8Array {
    const document = row === undefined ? CrdtDocument.empty() : CrdtDocument.decode(row)
    const dot = { writer: this.name, seq: this.#seen.last(this.name) + 1 }
    document.apply(operations, { dot, stamp: this.#clock.tick(Math.floor(wallMs)), after: this.#seen })
    this.#seen.advance(dot)
    return document.encode()
  }
}
