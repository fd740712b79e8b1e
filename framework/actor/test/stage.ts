import {
  type Action,
  type ActorClass,
  type ActorRow,
  ActorTable,
  type ChangeTracker,
  type CommandPosition,
  defineActor,
  defineActors,
  type Determinism,
  outcomeFilterOf,
} from "@lockstep/actor"
import {
  ByteWriter,
  type CanonicalValue,
  decodeOutcomes,
  type Digest,
  encode,
  type Mode,
  type Outcome,
  sliceOf,
} from "@lockstep/core"

export const mode: Mode = {
  kind: "test",
  replicas: 1,
  traits: { executes: "all", decides: "votes", reads: ["linearizable"] },
}

/** Base of the log time, in ms. Each command adds 1 ms. */
export const START_MS = 1_700_000_000_000

/** One replica's actors, called one command at a time without a log. */
export class Stage {
  readonly actors: ActorTable
  client = "client"
  semantics: number | undefined
  /** Added to each call's position. */
  position: Partial<CommandPosition> = {}
  /** The actions that the last call has kept. */
  actions: ReadonlyArray<Action> | undefined
  #seq = 0
  #passedMs = 0
  #changes: ChangeTracker | undefined

  constructor(
    how: Determinism | Omit<ConstructorParameters<typeof ActorTable>[0], "definitions">,
    ...actorClasses: ReadonlyArray<ActorClass>
  ) {
    const options = typeof how === "string" ? { determinism: how } : how
    this.actors = new ActorTable({ definitions: defineActors(actorClasses), ...options })
  }

  noteChanges(...how: Parameters<ActorTable["trackChanges"]>): ChangeTracker {
    return (this.#changes = this.actors.trackChanges(...how))
  }

  /** Returns the changed rows for a checkpoint at `seq`. */
  takeChanges(seq: number): ReadonlyArray<ActorRow> {
    this.#changes?.mark(seq, this.semantics)
    return this.#changes?.take() ?? []
  }

  /** Advances the log time. */
  pass(ms: number): void {
    this.#passedMs += ms
  }

  get digest(): Digest {
    return this.actors.digest()
  }

  call(actorClass: ActorClass, member: string, ...args: ReadonlyArray<unknown>): Outcome {
    return this.callKey(actorClass, "alice", member, ...args)
  }

  callKey(actorClass: ActorClass, key: string, member: string, ...args: ReadonlyArray<unknown>): Outcome {
    return this.send(actorClass, key, member, encode(args))
  }

  /** Like `callKey`, but takes the raw argument bytes. */
  send(actorClass: ActorClass, key: string, member: string, args: Buffer): Outcome {
    const target = this.actors.find(defineActor(actorClass).type, member, this.semantics)
    if (typeof target === "string") throw new Error(target)
    const writer = new ByteWriter()
    const seq = ++this.#seq
    const position = {
      log: "log",
      seq,
      index: 0,
      nowMs: START_MS + this.#passedMs + seq,
      caller: this.client,
      session: 1,
      number: seq,
      ...this.position,
    }
    this.actions = this.actors.execute(writer, target, { key, ...sliceOf(args) }, position)
    if (position.message === undefined)
      outcomeFilterOf(this.semantics ?? Infinity, position.caller)?.(writer, 0, target)
    const [outcome] = decodeOutcomes(writer.take(), 1)
    if (outcome === undefined) throw new Error("no outcome was written")
    return outcome
  }
}

export function returned(value: CanonicalValue): Outcome {
  return { _tag: "Returned", value }
}
