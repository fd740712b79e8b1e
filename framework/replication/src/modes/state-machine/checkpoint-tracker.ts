import type { ActorTable, ChangeTracker } from "@lockstep/actor"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { OutboxRowChange } from "../../outbox/row-store.ts"
import {
  type Attestation,
  type Digest,
  type Entry,
  type Epoch,
  type Roster,
  type SessionTable,
  CORE_ENTRIES,
  invariant,
  replicaSource,
  type ReplicaId,
} from "@lockstep/core"
import {
  RESIDENT_ACTOR_BYTES_MAX,
  BUCKET_DIGESTS_PER_STEP,
  CHECKPOINT_ROWS_PER_STEP,
  type Checkpoint,
  COMMANDS_BETWEEN_CHECKPOINTS_MAX,
  COMMANDS_PER_PAGE,
  type CheckpointChanges,
  type CheckpointOutput,
  DELETED_ROWS_MIN,
  ENTRY_OVERHEAD_BYTES,
  LOW_MEMORY_SPEEDUP,
} from "../../protocol/checkpoint.ts"
import type { Coding } from "../../storage/erasure-coded.ts"
import { Checkpointer, type CheckpointHeader } from "./checkpoint.ts"
import type { Voter } from "./voter.ts"
import { type CheckpointQuorum, CheckpointAttestationTally } from "./attestation-tally.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { type AppliedEntry, type PartitionState } from "./partition-state.ts"
import type { PeerComparison } from "./stalemate.ts"
import { AppendBackoff } from "./append-backoff.ts"
import { ChangeAllowance } from "./change-allowance.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"

/**
 * Interval, in ticks, at which the replica retries two operations: appending its checkpoint attestation (the
 * checkpoint's digest) to the log, and writing a checkpoint to disk.
 */
const ATTEST_RETRY_TICKS = 4
/** While results are withheld, an attestation that is missing after this many ticks is due at every tick. */
const URGENT_AFTER_TICKS = 2
/** A replica on probation requests a checkpoint at this interval, because a quiet group may take none for days. */
const PROBATION_TICKS = 20
/** A replica requests a checkpoint this many ticks after pages have last changed, so that deleted ones leave the disk. */
const QUIET_TICKS = 10
/** Only a checkpoint shows that states differ, so a quiet group takes one five minutes after a batch. */
const UNCOMPARED_TICKS = 600
/** The same delay after a split vote. It limits the checkpoints that false reports can cause. */
const SUSPECTED_TICKS = 4

/**
 * The quorum sizes for checkpoints, and whether replicas store checkpoints as whole copies or as
 * erasure-coded shards.
 */
export interface CheckpointPolicy extends CheckpointQuorum {
  /** The erasure code; undefined if each replica stores a whole copy. */
  readonly coding: Coding | undefined
}

/**
 * Number of attestation entries after each checkpoint that are ignored when deciding whether the next
 * checkpoint is due. Every checkpoint produces attestations, so counting them all would make an idle group
 * take checkpoints forever.
 */
const ATTESTATIONS_FREE = 1024
/**
 * The number of commands that a pruned row counts as. The last step of pruning begins a checkpoint, and must first
 * finish the one in progress, so that one has to be small.
 */
const COMMANDS_PER_PRUNED_ROW = 10

/** A checkpoint that this replica computed or restored. */
interface OwnCheckpoint {
  readonly chain: Digest
  readonly state: Digest
  /**
   * Whether the replica loaded this checkpoint from disk, or took it while replaying old log entries. The
   * replica normally does not attest such a checkpoint (report its digest in the log) unless the membership
   * has changed since. The other replicas have either attested the checkpoint already, or never will.
   */
  readonly isReplayed: boolean
  /**
   * Whether other replicas wait for this checkpoint or may start from it. If so, this replica attests the
   * checkpoint (reports its digest in the log) even if `isReplayed` is true.
   */
  readonly isAwaited: boolean
  /** The membership epoch in which the checkpoint was taken. */
  readonly epoch: Epoch
  /**
   * Whether this replica stores data of the checkpoint for peers to fetch: either a complete copy or an
   * erasure-coded shard.
   */
  readonly isKept: boolean
  durable: boolean
}

/**
 * The result of comparing this replica's checkpoint with the checkpoint digests that replicas have attested
 * in the log.
 */
export interface AttestationComparison {
  /** Set if f+1 replicas attest a state that differs from this replica's. Describes the mismatch. */
  readonly diverged?: string
  /** True if f+1 replicas attest the same state that this replica has just computed. */
  readonly confirmed?: boolean
  /** The log may be truncated below this position. */
  readonly truncatable?: number
}

/** A checkpoint whose rows are still being collected. */
interface PartialCheckpoint {
  readonly position: Omit<CheckpointHeader, "root">
  readonly slot: number
  readonly isReplayed: boolean
  readonly isAwaited: boolean
  /** Total number of rows that this checkpoint has to collect, counted when it began. */
  readonly rows: number
}

/** Schedules and takes this replica's checkpoints, and compares them with the attestations in the log. */
export class CheckpointTracker {
  readonly allowance: ChangeAllowance
  readonly #options: StateMachineReplicaOptions
  readonly #state: PartitionState
  readonly #voter: Voter
  readonly #actors: ActorTable
  readonly #sessions: SessionTable
  readonly #outbox: TransactionalOutbox | undefined
  /** The outbox rows that the checkpoint in progress has yet to collect. */
  #outboxRows: Array<OutboxRowChange> = []
  readonly #checkpointer: Checkpointer
  readonly #stability: CheckpointAttestationTally
  /**
   * This replica's own checkpoints, keyed by log position. A checkpoint is removed once enough replicas have
   * persisted a later one.
   */
  readonly #taken = new Map<number, OwnCheckpoint>()
  /** Number of shards per checkpoint; 0 for whole copies. */
  readonly #shards: number
  /** Counters since the last checkpoint: batches, commands, entry bytes and attestations. */
  #batches = 0
  #commands = 0
  #bytes = 0
  #attestations = 0
  /** The pages that have changed since the last checkpoint, and the ticks since one last did. */
  #changedPages = 0
  #quietTicks = 0
  /** Total size, in bytes, of the log entries read since the changed actors were last serialized. */
  #bytesSinceSerialized = 0
  /**
   * Log position of the last checkpoint. The entry at this position does not count towards the next
   * checkpoint, because a replica that starts from the checkpoint would not count it either.
   */
  #markedAt = 0
  /** The position of the last checkpoint in the log's history, which the replica has begun or restored. */
  #lastSeq = 0
  /** The number of ticks until the replica may repeat its request for an early checkpoint. */
  #requestTicks = 0
  /** The number of ticks that the replica has been on probation since its last checkpoint or request. */
  #probationTicks = 0
  /** The number of ticks since the first batch after the last checkpoint, and the number at which the next is due. */
  #uncompared = { ticks: 0, ticksMax: UNCOMPARED_TICKS }
  readonly #mayEvict: boolean = false
  /** The position of the last compaction request that this replica has executed. */
  #compactedAt = 0
  /** The position of the last checkpoint that this replica has written to disk. */
  #persistedSeq = 0
  #confirmedSeq = 0
  /** The position of the checkpoint that this replica has started from. */
  #restoredSeq = 0
  #ticks = 0
  readonly #backoff = new AppendBackoff()
  readonly #changes: ChangeTracker | undefined
  #partial: PartialCheckpoint | undefined
  /**
   * Whether the replica has emitted a `Continue` output to resume the checkpoint later, and still awaits the
   * matching input.
   */
  #isContinuePending = false

  constructor(options: StateMachineReplicaOptions, holding: CheckpointPolicy, state: PartitionState) {
    const { voter, actors, sessions } = state
    this.#options = options
    this.#state = state
    this.#voter = voter
    this.allowance = new ChangeAllowance(options, voter)
    this.#actors = actors
    this.#sessions = sessions
    this.#outbox = state.messaging?.outbox
    this.#stability = new CheckpointAttestationTally(holding, voter.roster.voters)
    this.#checkpointer = new Checkpointer(holding.coding)
    const { data = 0, parity = 0 } = holding.coding ?? {}
    this.#shards = data + parity
    if (options.checkpointEveryBatches === undefined) return
    const { shelf, actorBytesMax: bytesMax = RESIDENT_ACTOR_BYTES_MAX } = options
    // actors cannot be reloaded from a shard
    const mayLeave = shelf !== undefined && holding.coding === undefined
    this.#mayEvict = mayLeave
    this.#changes = actors.trackChanges(
      mayLeave ? { rowSource: this.#checkpointer.actorsOn(shelf), bytesMax } : undefined,
      mayLeave ? shelf : this.#checkpointer.shardedRows,
    )
    sessions.trackChanges()
  }

  /** Position of the last checkpoint that this replica has begun. */
  get markedAt(): number {
    return this.#markedAt
  }

  /** Position of the last checkpoint that this replica has begun or restored. */
  get lastSeq(): number {
    return this.#lastSeq
  }

  /** See `ReplicaStatus.storedShard`. */
  get storedShard(): Checkpointer["storedShard"] | undefined {
    return this.#shards === 0 ? undefined : this.#checkpointer.storedShard
  }

  /** Whether a checkpoint is in progress. */
  get isTaking(): boolean {
    return this.#partial !== undefined
  }

  /** Position of the latest checkpoint that f+1 replicas agree on; 0 before the first. */
  get stable(): number {
    return this.#stability.stable?.seq ?? 0
  }

  /** Position of the latest checkpoint that enough replicas have persisted; 0 before the first. */
  get durable(): number {
    return this.#stability.durable?.seq ?? 0
  }

  /** See `CheckpointAttestationTally.awaited`. */
  get awaited(): ReadonlyArray<ReplicaId> {
    return this.#stability.awaited
  }

  get disputed(): number | undefined {
    return this.#stability.disputed
  }

  /** Position of this replica's latest checkpoint that is known to be the stable one; 0 before the first. */
  get confirmed(): number {
    return this.#confirmedSeq
  }

  /** Restores the state from a checkpoint. Throws Malformed if it is damaged. */
  restore(checkpoint: Checkpoint): CheckpointHeader {
    invariant(this.#lastSeq === 0, "a checkpoint is restored only at the start")
    const { header, state } = this.#state.restore(checkpoint, this.#checkpointer)
    const { seq, chain, roster, since, builds } = header
    this.#lastSeq = this.#restoredSeq = seq
    const isAwaited = since === seq || builds !== undefined || this.#state.split.isDivided
    const { epoch } = roster
    // A whole copy is already on this replica's disk, if it has one. Shards must still be written.
    const durable = this.#shards === 0 && this.#options.shelf !== undefined
    const isKept = this.#shards === 0 || this.#slotIn(roster) >= 0
    this.#taken.set(seq, { chain, state, isReplayed: true, isAwaited, epoch, isKept, durable })
    return header
  }

  /**
   * Returns an empty checkpoint for the replica to persist before it executes anything. Until the first
   * regular checkpoint, this is the only record on disk of the class versions that the replica ran.
   */
  takeInitial(): CheckpointChanges | undefined {
    if (this.#options.checkpointEveryBatches === undefined) return undefined
    return this.#checkpointer.take(this.#state.header, this.#slot)
  }

  /**
   * Returns this replica's shards of the restored checkpoint, to be persisted. Undefined if replicas store
   * whole copies.
   */
  initialShards(checkpoint: Checkpoint): CheckpointChanges | undefined {
    return this.#checkpointer.initialShards(checkpoint, this.#slot)
  }

  /**
   * Counts a log entry towards the next checkpoint, and begins that checkpoint if it is due. All replicas
   * begin it at the same entry. Invalid entries count too, because they use log space that only a checkpoint
   * frees.
   *
   * Also advances any checkpoint in progress, fast enough that it finishes before the next one is due.
   * Returns the checkpoints that this call completed.
   */
  read(
    { seq, payload, source }: Entry,
    applied: AppliedEntry,
    isReplayed: boolean,
  ): ReadonlyArray<CheckpointChanges> {
    const { envelope, result, messages, prunedRows, changedPages } = applied
    const { checkpointEveryBatches, checkpointEveryBytes = Number.POSITIVE_INFINITY } = this.#options
    if (checkpointEveryBatches === undefined || seq === this.#markedAt) return NONE
    if (result._tag === "Compacted") this.#compactedAt = seq
    if (result._tag === "Compacted" || result._tag === "CheckpointRequested" || result._tag === "Skipped")
      return this.takeAtMark(isReplayed)
    if (envelope?._tag === "Attestation" && ++this.#attestations <= ATTESTATIONS_FREE) return NONE
    const bytes = payload.length + source.length + ENTRY_OVERHEAD_BYTES
    const isBatch = envelope?._tag === "Batch"
    const batches = isBatch || (this.#outbox !== undefined && envelope?._tag === "Messaging") ? 1 : 0
    const commands =
      messages +
      prunedRows * COMMANDS_PER_PRUNED_ROW +
      changedPages * COMMANDS_PER_PAGE +
      (isBatch ? envelope.commands.length : 0)
    const share = Math.max(
      batches / checkpointEveryBatches,
      commands / COMMANDS_BETWEEN_CHECKPOINTS_MAX,
      bytes / checkpointEveryBytes,
    )
    const complete = this.#takeRows(Math.ceil((this.#partial?.rows ?? 0) * share))
    this.#commands += commands
    this.#bytes += bytes
    this.#batches += batches
    this.#changedPages += changedPages
    if (changedPages > 0) this.#quietTicks = 0
    this.allowance.read(applied)
    const isDue =
      this.allowance.isExhausted ||
      (result._tag === "EarlyCheckpoint" && result.asOf >= this.#lastSeq) ||
      this.#batches >= checkpointEveryBatches ||
      this.#commands >= COMMANDS_BETWEEN_CHECKPOINTS_MAX ||
      this.#bytes >= checkpointEveryBytes
    if (!isDue) {
      this.#serializeIfLarge(bytes)
      return complete
    }
    return [...complete, ...this.#mark(isReplayed, this.#rowsPerStep)]
  }

  /**
   * Whether the replica needs a checkpoint to evict its actors, to free its disk, to end its probation, or to
   * compare its state.
   */
  get isNeededEarly(): boolean {
    if (this.#voter.probation === "open") return this.#probationTicks >= PROBATION_TICKS
    if (this.#changedPages >= DELETED_ROWS_MIN && this.#quietTicks >= QUIET_TICKS) return true
    if (this.#uncompared.ticks >= this.#uncompared.ticksMax || this.#hasMisattested) return true
    const loaded = this.#changes?.loaded ?? 0
    return this.#mayEvict && loaded > 0 && loaded >= this.#headroom
  }

  /** Whether this replica has healed since it attested its last checkpoint. Only a new checkpoint can tell the log. */
  get #hasMisattested(): boolean {
    const own = this.#taken.get(this.#lastSeq)
    if (own?.isReplayed !== true || this.#lastSeq <= this.stable) return false
    return (this.#stability.attested(this.#lastSeq, this.#options.replica) ?? own).state !== own.state
  }

  /** Compares this replica's checkpoints after the stable one with those of `peers`, where all of them have attested. */
  readonly compareWith = (peers: ReadonlyArray<ReplicaId>): ReadonlyArray<PeerComparison> => {
    const certifiedSeq = this.#state.cutover.rewindTarget?.certified.seq ?? 0
    return [...this.#taken].flatMap(([seq, { state, isReplayed }]) => {
      const attested = peers.flatMap((peer) => this.#stability.attested(seq, peer) ?? [])
      if (seq <= Math.max(this.stable, certifiedSeq) || attested.length < peers.length) return []
      const agreeing = attested.filter((one) => one.state === state).length
      return { agreeing, isReplayed, isRecomputed: isReplayed && this.#restoredSeq <= certifiedSeq }
    })
  }

  /** Brings the next checkpoint forward, because the voters' states may differ. */
  compareSoon(): void {
    if (this.#batches > 0) this.#uncompared.ticksMax = SUSPECTED_TICKS
  }

  /**
   * Returns an `EarlyCheckpoint` entry to append, unless a checkpoint or a request is under way. The replica cannot take
   * one alone, because all replicas must take theirs at the same entry.
   */
  earlyRequest(asOf: number): Uint8Array | undefined {
    const isWriting = this.#persistedSeq < this.#markedAt
    if (isWriting || this.#requestTicks > 0) return undefined
    if (!this.#state.mayAskForCheckpoint(replicaSource(this.#options))) return undefined
    this.#requestTicks = ATTEST_RETRY_TICKS
    this.#probationTicks = 0
    return STATE_MACHINE_ENTRIES.encode("EarlyCheckpoint", { asOf })
  }

  get #rowsPerStep(): number {
    const rows = this.#options.checkpointRows ?? CHECKPOINT_ROWS_PER_STEP
    return this.#headroom < Infinity ? LOW_MEMORY_SPEEDUP * rows : rows
  }

  get #headroom(): number {
    return this.#options.actorHeadroom?.() ?? Infinity
  }

  /**
   * Limits memory use between checkpoints by serializing the actors that have changed. This happens each time
   * the replica has read log entries whose total size exceeds half of `actorBytesMax`.
   *
   * A changed actor cannot be evicted until a checkpoint has persisted it. The threshold is only half of the
   * budget, because the previous checkpoint may still occupy the other half. Different replicas may serialize
   * at different entries.
   */
  #serializeIfLarge(bytes: number): void {
    this.#bytesSinceSerialized += bytes
    if (this.#bytesSinceSerialized <= (this.#options.actorBytesMax ?? RESIDENT_ACTOR_BYTES_MAX) / 2) return
    this.#bytesSinceSerialized = 0
    this.#changes?.deactivateTouched()
  }

  /**
   * Takes a checkpoint immediately, in a single step. Every replica calls this at a log entry that changes
   * the class versions or the assignment of shards to voters. Replicas that run the new code, and new voters,
   * start from that checkpoint.
   */
  takeNow(isReplayed: boolean): ReadonlyArray<CheckpointChanges> {
    if (this.#options.checkpointEveryBatches === undefined) return NONE
    return this.#mark(isReplayed, Number.POSITIVE_INFINITY)
  }

  /**
   * Begins a checkpoint at the current log entry, because a backup or a switch to another build waits for it.
   * During a switch, replicas withhold results until f+1 of them have persisted it.
   */
  takeAtMark(isReplayed: boolean): ReadonlyArray<CheckpointChanges> {
    return this.#mark(isReplayed, this.#rowsPerStep, true)
  }

  /**
   * Finishes any checkpoint in progress. Then begins a new checkpoint of the current state, and collects at
   * most `rows` rows for it. Returns the checkpoints that this call completed.
   */
  #mark(isReplayed: boolean, rows: number, isAwaited = false): ReadonlyArray<CheckpointChanges> {
    const position = this.#state.header
    invariant(position.seq >= this.#lastSeq, "checkpoints begin in the order of the log")
    this.#markedAt = this.#lastSeq = position.seq
    this.#requestTicks = this.#changedPages = 0
    this.allowance.reset()
    this.#uncompared = { ticks: 0, ticksMax: UNCOMPARED_TICKS }
    this.#batches = this.#commands = this.#bytes = this.#bytesSinceSerialized = this.#attestations = 0
    const before = this.#takeRows(Number.POSITIVE_INFINITY)
    invariant(
      this.#partial === undefined || this.#changes === undefined,
      "a checkpoint is complete before the next one begins",
    )
    this.#actors.removeExpiredTombstones(Number(position.timeNs / 1_000_000n), this.#state.cutover.semantics)
    this.#changes?.mark(position.seq, this.#state.cutover.semantics)
    this.#checkpointer.gather({
      sessions: this.#sessions.takeChanges(),
      split: this.#state.split.takeChange(),
      secret: this.#state.secret.row,
    })
    this.#outboxRows = this.#outbox?.takeChanges() ?? []
    const owed = (this.#changes?.owed ?? 0) + this.#outboxRows.length
    this.#partial = { position, slot: this.#slot, isReplayed, isAwaited, rows: owed }
    return [...before, ...this.#takeRows(rows)]
  }

  /**
   * Handles `Continue`: collects more rows of the checkpoint in progress. Returns the checkpoint once it is
   * complete.
   */
  proceed(): ReadonlyArray<CheckpointChanges> {
    this.#isContinuePending = false
    return this.#takeRows(this.#rowsPerStep)
  }

  /**
   * Whether the replica should emit a `Continue` output to schedule the next step of the checkpoint in
   * progress, or `"always"` for work of its own. After returning true, returns false until `proceed()` is called.
   */
  needsContinue(when: "while-taking" | "always" = "while-taking"): boolean {
    if ((this.#partial === undefined && when !== "always") || this.#isContinuePending) return false
    return (this.#isContinuePending = true)
  }

  #takeRows(countMax: number): ReadonlyArray<CheckpointChanges> {
    if (this.#partial === undefined || this.#changes === undefined) return NONE
    const actors = this.#changes.take(countMax)
    const outbox = this.#outboxRows.splice(Math.max(0, this.#outboxRows.length - (countMax - actors.length)))
    this.#checkpointer.gather({ actors, outbox })
    if (this.#outboxRows.length > 0) return NONE
    if (this.#changes.owed > 0 || !this.#checkpointer.digestSome(Math.max(countMax, BUCKET_DIGESTS_PER_STEP)))
      return NONE
    const { position, slot, isReplayed, isAwaited } = this.#partial
    this.#partial = undefined
    const changes = this.#checkpointer.take(position, slot)
    const { seq, chain, since } = position
    const { epoch } = position.roster
    const { state } = changes
    const isKept = this.#shards === 0 || slot >= 0
    // Withheld results and messages may wait for this checkpoint, and the next one may be far away.
    const mayRelease = position.builds !== undefined
    this.#taken.set(seq, {
      chain,
      state,
      isReplayed,
      isAwaited: isAwaited || since === seq || mayRelease || this.#state.split.isDivided,
      epoch,
      isKept,
      durable: false,
    })
    this.#ticks = 0
    return [changes]
  }

  /**
   * Records that the checkpoint at log position `seq` is on this replica's disk. Returns the attestation to
   * append, if any.
   */
  persisted(seq: number): Uint8Array | undefined {
    this.#persistedSeq = seq
    this.#probationTicks = 0
    const taken = this.#taken.get(seq)
    if (taken === undefined) return undefined
    taken.durable = taken.isKept
    this.#actors.evictCheckpointed(seq, this.#headroom < Infinity ? "low" : "enough")
    return this.attestation(seq)
  }

  /**
   * Answers `Compact`, whose id is the position of an operator's compaction request in the log. There is no
   * answer until this replica and a quorum have persisted a checkpoint that follows the request, so the I/O layer
   * repeats the input.
   */
  compacted(id: number): ReadonlyArray<CheckpointOutput> {
    const isDone = this.#compactedAt >= id && Math.min(this.#persistedSeq, this.durable) >= id
    return isDone ? [{ _tag: "Compacted", id, position: id }] : NONE
  }

  /**
   * Handles a membership change. Discards the attestations that did not reach a quorum under the old
   * membership. This replica then attests its last checkpoint again, so that replicas that join later find
   * attestations from current voters.
   */
  reconfigured(): void {
    this.#stability.adopt(this.#voter.roster.voters)
    this.#ticks = 0
  }

  /**
   * Returns this replica's attestation of the checkpoint at `seq`: a log entry that reports the checkpoint's
   * digest. Returns undefined if the replica has no such checkpoint or may not vote.
   *
   * Also returns undefined if the replica only loaded the checkpoint, or took it while replaying old entries.
   * Such a checkpoint is attested only if other replicas wait for it, or if the membership has changed since.
   */
  attestation(seq: number): Uint8Array | undefined {
    const taken = this.#taken.get(seq)
    const { epoch } = this.#voter.roster
    if (taken === undefined || !this.#voter.mayVote) return undefined
    if (taken.isReplayed && taken.epoch === epoch && !taken.isAwaited) return undefined
    const { replica } = this.#options
    const { chain, state, durable } = taken
    return CORE_ENTRIES.encode("Attestation", { replica, epoch, seq, chain, state, durable })
  }

  /**
   * Returns this replica's attestation of its latest checkpoint, so that it can be appended again in case the
   * log never received it.
   */
  last(): Uint8Array | undefined {
    const [last] = [...this.#taken.keys()].slice(-1)
    return last === undefined ? undefined : this.attestation(last)
  }

  /**
   * Returns this replica's latest attestation if the attestation has not appeared in the log and a resend is
   * due. Call once per tick.
   */
  tick(
    appliedSeq: number,
    { withholdsResults }: { readonly withholdsResults: boolean },
  ): Uint8Array | undefined {
    if (this.#requestTicks > 0) this.#requestTicks--
    this.allowance.tick()
    this.#quietTicks++
    if (this.#batches > 0) this.#uncompared.ticks++
    if (this.#voter.probation === "open" && this.#changes !== undefined) this.#probationTicks++
    const [last] = [...this.#taken.keys()].slice(-1)
    if (last === undefined) return undefined
    const ticks = ++this.#ticks
    if (withholdsResults ? ticks < URGENT_AFTER_TICKS : ticks % ATTEST_RETRY_TICKS !== 0) return undefined
    const taken = this.#taken.get(last)
    const logged = this.#stability.attested(last, this.#options.replica)
    const isMissing = taken !== undefined && logged?.durable !== taken.durable
    if (!isMissing) this.#backoff.reset()
    return isMissing && this.#backoff.isDue(appliedSeq) ? this.attestation(last) : undefined
  }

  /** This replica's shard index; −1 if it stores no shard. */
  get #slot(): number {
    return this.#slotIn(this.#voter.roster)
  }

  #slotIn({ voters }: Roster): number {
    const slot = voters.indexOf(this.#options.replica)
    return slot < this.#shards ? slot : -1
  }

  handleAttestation(attestation: Attestation): AttestationComparison {
    if (attestation.epoch !== this.#voter.roster.epoch) return {}
    const before = this.durable
    this.#stability.add(attestation)
    const { durable } = this.#stability
    const compared = this.compare()
    if (compared.diverged !== undefined || durable === undefined || durable.seq <= before) return compared
    invariant(durable.seq <= this.stable, "the log is truncated only up to a stable checkpoint")
    for (const seq of this.#taken.keys()) if (seq < durable.seq) this.#taken.delete(seq)
    return { ...compared, truncatable: durable.seq }
  }

  /**
   * Compares two checkpoints at the same log position: the latest checkpoint whose digest a quorum agrees on,
   * and this replica's own. Either checkpoint can become available first, so call this method after each of
   * them does.
   */
  compare(): AttestationComparison {
    const { stable } = this.#stability
    const own = stable && this.#taken.get(stable.seq)
    if (stable !== undefined && own !== undefined && own.state !== stable.state)
      return {
        diverged: `this replica's state has diverged: its state digest at entry ${stable.seq} is ${own.state.slice(0, 12)}, but a quorum of replicas reports ${stable.state.slice(0, 12)}`,
      }
    if (stable !== undefined && own !== undefined) this.#confirmedSeq = stable.seq
    // A build that has stopped at an upgrade computes no later checkpoint, and the upgrade may need its attestation.
    const isFinal = stable?.seq === this.#state.stoppedAt?.seq
    const confirmed = own !== undefined && (!own.isReplayed || isFinal)
    return { confirmed }
  }
}

const NONE: ReadonlyArray<never> = []
