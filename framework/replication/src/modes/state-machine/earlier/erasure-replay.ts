import {
  ActorTable,
  type ChangeTracker,
  type ErasedActor,
  erasureReasonOf,
  OUTBOX_CLASS,
  repairOrRescue,
} from "@lockstep/actor"
import type { Build, Entry, ReplicaId } from "@lockstep/core"
import type { Checkpoint, CheckpointChanges } from "../../../protocol/checkpoint.ts"
import { LogCursor } from "../../../replica/log-cursor.ts"
import { unlessDeleted } from "../../../storage/dirty-rows.ts"
import { Division, type Share } from "../../../storage/division.ts"
import { actorRowId } from "../../../storage/row.ts"
import { Checkpointer, decodeCheckpointHeader } from "../checkpoint.ts"
import { STATE_MACHINE_ENTRIES } from "../entries.ts"
import type { StateMachineReplicaOptions } from "../options.ts"
import { PartitionState } from "../partition-state.ts"
import { ReadAhead } from "../read-ahead.ts"

/** An actor as it was when execution rules 2 to 4 erased it. */
export interface Erasure extends ErasedActor {
  /** A position by which that had happened. Undefined if no checkpoint has the erasure yet. */
  readonly seq: number | undefined
  /** False if the group has executed some of the replayed calls with another build. */
  readonly isSameBuild: boolean
  /** Whether an operator has given the actor a state again. */
  readonly isOverwritten?: boolean
  /** Whether it happened in a log that a restore has replaced. */
  readonly isBeforeRestore?: boolean
}

interface ReplayStart {
  readonly votes: number
  /** Undefined to begin with the log. */
  readonly checkpoint: Checkpoint | undefined
  /** The builds that the classes have in each version of Lockstep. */
  readonly builds: ReadonlyArray<Build>
  /** Receives the first state of each partition that splits off. The replay then keeps all rows. */
  readonly onChild?: ((child: ReplayedChild) => void) | undefined
}

export type ReplayedChild = Pick<Share, "partition" | "handover" | "root"> & Pick<Checkpoint, "rows">

/**
 * Executes a partition's log again, with its checkpoints, to find the actors that those erase. Pass all entries to
 * `survey`, because attestations and verdicts follow the entries that they concern. Then pass them to `execute`.
 */
export class ErasureReplay {
  readonly #builds: ReadonlyArray<Build>
  readonly #votes: number
  readonly #cursor: LogCursor
  readonly #state: PartitionState
  readonly #changes: ChangeTracker
  readonly #ahead: ReadAhead
  /** The replicas that have attested a checkpoint, by its position, each with its hash of the log. */
  readonly #attested = new Map<number, Map<ReplicaId, string>>()
  readonly #erasures: Array<Erasure> = []
  readonly #options: StateMachineReplicaOptions
  readonly #onChild: ReplayStart["onChild"]
  readonly #rows: Map<string, Uint8Array | undefined> | undefined
  #isSameBuild = true

  /** Throws WrongBuild if the classes cannot read the checkpoint. */
  constructor(options: StateMachineReplicaOptions, { votes, checkpoint, builds, onChild }: ReplayStart) {
    const actors = new ActorTable({ ...options, repair: repairOrRescue })
    const cursor = (this.#cursor = new LogCursor(options))
    const setup = { actors, cursor, votes, keepsCopies: true, shadow: { semantics: undefined } }
    this.#options = options
    this.#onChild = onChild
    this.#rows = onChild && new Map(checkpoint?.rows)
    this.#builds = builds
    this.#votes = votes
    this.#changes = actors.trackChanges()
    this.#state = new PartitionState(options, setup)
    if (checkpoint !== undefined) {
      const header = decodeCheckpointHeader(checkpoint.header)
      this.#state.cutover.restore(header)
      this.#state.schema.adopt(header)
      this.#state.restore(checkpoint, new Checkpointer())
    }
    this.#ahead = new ReadAhead(this.#state.readAheadStart)
  }

  /** The position of the last executed entry. */
  get seq(): number {
    return this.#cursor.seq
  }

  survey(entries: ReadonlyArray<Entry>): void {
    this.#ahead.read(entries)
    this.#state.gate.expect(this.#ahead.skipped)
    for (const entry of entries) {
      const envelope = entry.source.startsWith("client.") ? undefined : STATE_MACHINE_ENTRIES.read(entry)
      if (envelope?._tag !== "Attestation") continue
      const { seq, replica, chain } = envelope
      this.#attested.set(seq, (this.#attested.get(seq) ?? new Map<ReplicaId, string>()).set(replica, chain))
    }
  }

  execute(entries: ReadonlyArray<Entry>): void {
    const { cutover } = this.#state
    for (const entry of entries) {
      if (this.#cursor.follow(entry) !== "next") throw new Error(`the log lacks entry ${this.seq + 1}`)
      const { envelope } = this.#state.apply(entry, true, [])
      if (envelope?._tag === "Batch" && cutover.isStated)
        this.#isSameBuild &&= this.#builds.some(({ digest }) => digest === cutover.activeDigest)
      const chains = [...(this.#attested.get(entry.seq)?.values() ?? [])]
      if (chains.length < this.#votes) continue
      if (!chains.includes(this.#cursor.chain))
        throw new Error("the log does not continue that state, as after a restore or a split")
      this.#checkpoint(entry.seq)
    }
  }

  /** Returns the `earlier` erasures, the replayed ones, and then those of the next checkpoint. */
  finish(earlier: ReadonlyArray<Erasure> = []): ReadonlyArray<Erasure> {
    this.#checkpoint(undefined)
    return Array.from([...earlier, ...this.#erasures], (erasure) => {
      const row = this.#state.actors.read(erasure.type, erasure.key)
      return { ...erasure, isOverwritten: !(row instanceof Uint8Array) || erasureReasonOf(row) === undefined }
    })
  }

  #checkpoint(seq: number | undefined): void {
    this.#changes.mark(this.seq, this.#state.cutover.semantics)
    for (const { type, key, bytes } of this.#changes.take())
      this.#rows?.set(actorRowId(type, key), unlessDeleted(bytes))
    for (const row of this.#state.messaging?.outbox.takeChanges() ?? [])
      this.#rows?.set(actorRowId(OUTBOX_CLASS.type, row.key), row.encode())
    if (this.#rows !== undefined) this.#divide(this.#rows)
    this.#state.cutover.rules.checkpointed()
    for (const actor of this.#state.actors.erasures.take())
      this.#erasures.push({ ...actor, seq, isSameBuild: this.#isSameBuild })
  }

  #divide(rows: CheckpointChanges["rows"]): void {
    const { phase } = this.#state.split.state
    if (phase._tag !== "Divided" || phase.prunedSteps > 0) return
    const { partition: parent, tags = false } = this.#options
    const division = new Division({ ...phase.attempt, parent, tags })
    division.skipScan()
    division.follow({ rows })
    division.catchUp(Infinity)
    const shares = division.finish(phase.handover)
    const writes = new Map(division.takeWrites())
    for (const { partition, handover, root } of shares) {
      const own = [...(writes.get(partition) ?? [])].flatMap(([id, bytes]) =>
        bytes ? [[id, bytes] as const] : [],
      )
      this.#onChild?.({ partition, handover, root, rows: own })
    }
  }
}
