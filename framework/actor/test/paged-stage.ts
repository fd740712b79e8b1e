import {
  type ActorClass,
  actorRowId,
  type ChangeTracker,
  type CommandObserver,
  defineActor,
  defineActors,
  type Determinism,
  type ExecutionRequest,
  type ExecutionResult,
  Executor,
  isDeletedRow,
  parseActorRowId,
} from "@lockstep/actor"
import { decodeOutcomes, encode, Malformed, type Outcome, PAGE_TYPE } from "@lockstep/core"
import { Stage, START_MS } from "./stage.ts"

export interface StagedCall {
  readonly member: string
  readonly args?: ReadonlyArray<unknown>
  /** Default: "a". */
  readonly actor?: string
  readonly idempotencyKey?: string
}

/** One replica's executor of either mode, over a disk that the test can read and damage. */
export abstract class PagedStage {
  readonly disk = new Map<string, Uint8Array>()
  /** The ids of the pages that have been read from `disk`. */
  readonly reads: Array<string> = []
  isDamaged = false
  /** Replaces the id of the client that calls. */
  client: string | undefined
  protected actorClass: ActorClass
  protected passedMs = 0

  constructor(actorClass: ActorClass) {
    this.actorClass = actorClass
  }

  abstract batch(calls: ReadonlyArray<StagedCall>): ReadonlyArray<Outcome>
  /** Brings `disk` up to date. */
  abstract store(): void
  /** Forgets all but `disk`, and continues with this class. */
  abstract restart(actorClass?: ActorClass): void

  pass(ms: number): void {
    this.passedMs += ms
  }

  call(member: string, ...args: ReadonlyArray<unknown>): Outcome {
    const [outcome] = this.batch([{ member, args }])
    if (outcome === undefined) throw new Error("no outcome was written")
    return outcome
  }

  /** Returns the result of a call that must succeed. */
  value(member: string, ...args: ReadonlyArray<unknown>): unknown {
    const outcome = this.call(member, ...args)
    if (outcome._tag !== "Returned") throw new Error(JSON.stringify(outcome))
    return outcome.value
  }

  pages(): ReadonlyArray<string> {
    this.store()
    return [...this.disk.keys()].filter((id) => parseActorRowId(id)?.type === PAGE_TYPE)
  }

  /** Whether any stored row contains this text. */
  holds(text: string): boolean {
    this.store()
    return this.disk.values().some((row) => Buffer.from(row).includes(text))
  }

  protected read(id: string): Uint8Array | undefined {
    if (parseActorRowId(id)?.type !== PAGE_TYPE) return this.disk.get(id)
    if (this.isDamaged) throw new Malformed("a page is damaged")
    this.reads.push(id)
    return this.disk.get(id)
  }

  protected write(id: string, bytes: Uint8Array): void {
    if (isDeletedRow(bytes)) this.disk.delete(id)
    else this.disk.set(id, bytes)
  }
}

function encodedArguments({ args = [], idempotencyKey }: StagedCall): Buffer {
  return encode(idempotencyKey === undefined ? args : { args, key: idempotencyKey })
}

export class StateMachineStage extends PagedStage {
  stage!: Stage
  #changes!: ChangeTracker
  readonly #determinism: Determinism
  #seq = 0

  constructor(actorClass: ActorClass, determinism: Determinism = "guarded") {
    super(actorClass)
    this.#determinism = determinism
    this.#start()
  }

  batch(calls: ReadonlyArray<StagedCall>): ReadonlyArray<Outcome> {
    this.stage.client = this.client ?? this.stage.client
    return calls.map((call) =>
      this.stage.send(this.actorClass, call.actor ?? "a", call.member, encodedArguments(call)),
    )
  }

  override pass(ms: number): void {
    super.pass(ms)
    this.stage.pass(ms)
  }

  /** Begins a checkpoint, and takes none of its rows yet. */
  mark(): void {
    this.finishCheckpoint()
    this.stage.actors.removeExpiredTombstones(START_MS + this.passedMs)
    this.#changes.mark(++this.#seq)
  }

  finishCheckpoint(): void {
    for (const { type, key, bytes } of this.#changes.take()) this.write(actorRowId(type, key), bytes)
    this.stage.actors.evictCheckpointed(this.#seq)
  }

  store(): void {
    this.mark()
    this.finishCheckpoint()
  }

  restart(actorClass = this.actorClass): void {
    this.store()
    this.actorClass = actorClass
    this.#start()
  }

  #start(): void {
    const rows = () => Array.from(this.disk, ([id, bytes]) => ({ ...parseActorRowId(id)!, bytes }))
    this.stage = new Stage({ determinism: this.#determinism, callers: "unrestricted" }, this.actorClass)
    this.stage.pass(this.passedMs)
    const rowSource = { read: (type: string, key: string) => this.read(actorRowId(type, key)), rows }
    this.#changes = this.stage.noteChanges({ rowSource, bytesMax: 0 })
    for (const row of rows()) this.stage.actors.restore(row)
  }
}

export class PrimaryStage extends PagedStage {
  /** Added to each request. */
  request: Partial<ExecutionRequest> = {}
  observer: CommandObserver | undefined
  #executor: Executor | undefined

  batch(calls: ReadonlyArray<StagedCall>): ReadonlyArray<Outcome> {
    let outcomes: ReadonlyArray<Outcome> = []
    this.run(calls, (result) => {
      if (result.failure !== undefined) throw result.failure.error
      outcomes = decodeOutcomes(result.outcomes, calls.length)
    })
    return outcomes
  }

  run(calls: ReadonlyArray<StagedCall>, done: (result: ExecutionResult) => void): void {
    const { type } = defineActor(this.actorClass)
    const keys = [...new Set(calls.map(({ actor = "a" }) => actor))]
    const actors = keys.map((key) => ({
      type,
      key,
      id: actorRowId(type, key),
      row: this.read(actorRowId(type, key)),
    }))
    const commands = calls.map((call) => ({
      actor: keys.indexOf(call.actor ?? "a"),
      member: call.member,
      args: encodedArguments(call),
      trace: undefined,
    }))
    const batch = {
      token: 0,
      client: this.client ?? "memory",
      session: 1,
      number: 0,
      room: Infinity,
      kind: "command",
    } as const
    this.#executor ??= new Executor({
      definitions: defineActors([this.actorClass]),
      callers: "unrestricted",
      clock: () => START_MS + this.passedMs,
      random: () => 0,
      uuid: () => "",
      onUncaught: () => undefined,
      ...(this.observer && { observer: this.observer }),
    })
    this.#executor.run(
      { ...batch, actors, commands, readRow: (id) => this.read(id), ...this.request },
      (result) => {
        for (const [i, { id }] of actors.entries()) {
          const row = result.rows[i]
          if (row !== undefined) this.write(id, row)
        }
        for (const { id, bytes } of result.pages ?? []) this.write(id, bytes)
        done(result)
      },
    )
  }

  store(): void {}

  restart(actorClass = this.actorClass): void {
    this.actorClass = actorClass
    this.#executor = undefined
  }
}

export const STAGES: ReadonlyArray<readonly [name: string, create: (actorClass: ActorClass) => PagedStage]> =
  [
    ["a state machine", (actorClass) => new StateMachineStage(actorClass)],
    ["a state machine that checks determinism", (actorClass) => new StateMachineStage(actorClass, "checked")],
    ["a primary", (actorClass) => new PrimaryStage(actorClass)],
  ]
