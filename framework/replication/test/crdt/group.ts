import type { ActorDefinition, CrdtAdapter } from "@lockstep/actor"
import { ReplicaId, NO_VALUES } from "@lockstep/core"
import {
  CrdtDocument,
  HybridClock,
  type OverwrittenAssignment,
  type ChangeCausalMetadata,
  VersionVector,
  WriterId,
} from "../../src/crdt/index.ts"

/** One replica's change to the actor. */
export interface Made extends ChangeCausalMetadata {
  readonly operations: Uint8Array
}

/** A replica of one actor. It accepts other replicas' changes in any causal order. */
export class Peer<Actor extends object> {
  readonly name: WriterId
  readonly seen = new VersionVector()
  readonly lost: Array<OverwrittenAssignment> = []
  document = CrdtDocument.empty()
  readonly #state: CrdtAdapter
  readonly #definition: ActorDefinition
  readonly #clock: HybridClock

  constructor(name: string, state: CrdtAdapter, actorClass: new () => Actor, life = "a") {
    this.name = WriterId(ReplicaId(name), life)
    this.#state = state
    this.#definition = { actorClass, values: NO_VALUES } as unknown as ActorDefinition // nothing else is read
    this.#clock = new HybridClock(this.name)
  }

  get row(): Buffer {
    return this.document.encode()
  }

  /** The actor as it would be loaded from its row after a restart. */
  get actor(): Actor {
    return this.#state.activate(this.#definition, this.row, this.name) as Actor // an instance of `actorClass`
  }

  /** Runs a command. Returns its change, or undefined if it changed nothing. */
  run(command: (actor: Actor) => void, wallMs = 0): Made | undefined {
    const actor = this.#state.activate(this.#definition, this.document.copy(), this.name) as Actor // as above
    command(actor)
    return this.record(this.#state.changesOf(actor), wallMs)
  }

  /** Runs a batch in which a command deletes the actor. */
  delete(
    batch: Partial<Record<"before" | "after", (actor: Actor) => void>> & {
      readonly wallMs?: number
    } = {},
  ): Made | undefined {
    const { actor } = this
    batch.before?.(actor)
    const remains = this.#state.delete?.(actor)
    const fresh = this.#state.activate(this.#definition, remains, this.name) as Actor // as above
    batch.after?.(fresh)
    return this.record(this.#state.changesOf(fresh), batch.wallMs)
  }

  /** Applies operations as this replica's next write. */
  record(operations: Uint8Array | Error | undefined, wallMs = 0): Made | undefined {
    if (operations === undefined) return undefined
    if (operations instanceof Error) throw operations
    const dot = { writer: this.name, seq: this.seen.last(this.name) + 1 }
    const made = { operations, dot, stamp: this.#clock.tick(wallMs), after: this.seen.copy() }
    this.hear(made)
    return made
  }

  /** Applies a record unless it is a duplicate. Returns false if a causal dependency is missing. */
  hear(made: Made | undefined): boolean {
    if (made === undefined || this.seen.has(made.dot)) return true
    const isNext = made.dot.seq === this.seen.last(made.dot.writer) + 1
    if (!isNext || !this.seen.covers(made.after)) return false
    this.lost.push(...this.document.apply(made.operations, made))
    this.seen.advance(made.dot)
    this.#clock.observe(made.stamp)
    return true
  }

  /** Merges another replica's state into this one. */
  join(other: Peer<Actor>): void {
    this.document.merge(CrdtDocument.decode(other.row), this.seen, other.seen)
    this.seen.merge(other.seen)
  }
}
