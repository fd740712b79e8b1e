import type { Partition, ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import {
  type Checkpoint,
  type CheckpointChanges,
  type ProbationState,
  type ReplicaInput,
  type ReplicationMode,
  InMemoryStaging,
  NEWEST_CHECKPOINT,
  type ReplicaOutput,
  type ReplicaStatus,
  Scrubber,
  type ScrubberOutput,
  type TransferReply,
  type TransferRequest,
  type StagedCheckpoint,
  type ReplicaOptions,
  type StateMachineReplicaOptions,
} from "@lockstep/replication"
import type { HostEvent } from "../reports/host-event.ts"
import { CheckpointPersister } from "../storage/checkpoint-persister.ts"
import { isSqliteError } from "../storage/sqlite.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import type { ReplicaTimings } from "../telemetry/metrics/replica-timings.ts"
import { CheckpointTransfers } from "../transport/transfers.ts"
import { SCRUB_BYTES_PER_SECOND, SCRUB_REST_MS } from "./scrubbing.ts"

/** The scrubbers of a process share one rate. */
const scrubbers = new Set<Scrubber>()

interface CheckpointListener {
  readonly onInput: (input: ReplicaInput) => void
  readonly onEvent: (event: HostEvent) => void
  readonly status: () => ReplicaStatus | undefined
}

/** The options that tell a new instance of the replica protocol which stored checkpoint to start from. */
type RestoreOptions = Pick<StateMachineReplicaOptions, "restore" | "shardOf" | "shardHeaders">

/**
 * Manages the checkpoints of one replica. Writes the replica's own checkpoints to disk if the replica has a
 * `dataDir`. Also fetches checkpoints from peers and installs them, and scrubs the stored ones.
 */
export class ReplicaCheckpoints {
  readonly #persister: CheckpointPersister | undefined
  /**
   * Writes full checkpoints to disk. Undefined if the replica has no `dataDir`, or if it stores only an
   * erasure-coded shard of each checkpoint, because one shard is not enough to restore from.
   */
  readonly #fullCopyPersister: CheckpointPersister | undefined
  /**
   * Collects the parts of a checkpoint in memory while they are fetched from peers. Used only if this replica
   * does not store full checkpoints on disk.
   */
  readonly #stage = new InMemoryStaging()
  readonly #transfers: CheckpointTransfers
  readonly #scrubber: Scrubber | undefined
  readonly #partition: Partition
  readonly #listener: CheckpointListener

  constructor(
    connection: Connection,
    of: ReplicaLocation & {
      readonly logId: string
      readonly storage: ReplicationMode["storage"]
      readonly restore: ReplicationMode["restore"]
      readonly dataDir: string | undefined
      readonly times: ReplicaTimings | undefined
    },
    listener: CheckpointListener,
  ) {
    const { onInput, onEvent, status } = (this.#listener = listener)
    this.#partition = of.partition
    if (of.dataDir !== undefined)
      this.#persister = new CheckpointPersister(of.dataDir, of, onEvent, (seq, fetched) =>
        onInput({ _tag: "Persisted", seq, fetched }),
      )
    this.#fullCopyPersister = of.storage === "shards" ? undefined : this.#persister
    const [persister, rules] = [this.#persister, of.restore]
    if (persister !== undefined) {
      const scrubber = (this.#scrubber = new Scrubber({
        replica: of.replica,
        store: persister.repairable,
        status,
        rootOf: rules && ((header) => rules.read(header).root),
        bytesPerSecond: () => SCRUB_BYTES_PER_SECOND / Math.max(1, scrubbers.size),
        restMs: SCRUB_REST_MS,
      }))
      scrubbers.add(scrubber)
      persister.onRuined = (detail) => scrubber.noteRuin(detail)
    }
    const read = (peer: string, request: TransferRequest): Iterable<TransferReply> =>
      persister?.read(peer, request, () => this.#scrubber?.serve(request) ?? []) ?? []
    this.#transfers = new CheckpointTransfers(connection, of, { read }, (from, answer) =>
      this.#receive(from, answer),
    )
  }

  #receive(from: ReplicaId, answer: TransferReply): void {
    if ("seq" in answer && answer.seq === NEWEST_CHECKPOINT)
      this.#scrub((scrubber) => scrubber.handleReply(from, answer))
    else this.#listener.onInput({ _tag: "Answer", from, answer })
  }

  tick(nowMs: number): void {
    this.#scrub((scrubber) => scrubber.tick(nowMs))
  }

  #scrub(step: (scrubber: Scrubber) => ReadonlyArray<ScrubberOutput>): void {
    if (this.#scrubber === undefined) return
    try {
      for (const output of step(this.#scrubber)) this.#carryOut(output)
    } catch (cause) {
      if (!isSqliteError(cause)) throw cause
      const error = `cannot verify ${this.#persister?.file}: ${cause.message}`
      this.#listener.onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
      this.#scrubber.reset()
    }
  }

  #carryOut(output: ScrubberOutput): void {
    const [{ onInput, onEvent }, partition, file = ""] = [
      this.#listener,
      this.#partition,
      this.#persister?.file,
    ]
    switch (output._tag) {
      case "Request":
        return this.#transfers.ask(output.to, output.request)
      case "Checkpoint":
        return onInput({ _tag: "Checkpoint", reason: "backup" })
      case "Damaged": {
        const found = output.detail.startsWith(file) ? output.detail : `${file} is damaged: ${output.detail}`
        const error = `${found}. The replica repairs that once a peer with an intact copy runs. Check the disk`
        return onEvent({ event: "checkpoint-damaged", partition, error })
      }
      case "Repaired":
        return onEvent({ event: "checkpoint-repaired", partition, file })
    }
  }

  /** Size of the checkpoint files in bytes. Undefined without a `dataDir`. */
  get bytes(): number | undefined {
    return this.#persister?.bytes
  }

  /** The path of the database. Undefined without a `dataDir`. */
  get file(): string | undefined {
    return this.#persister?.file
  }

  /** The checkpoints on disk, oldest first. Undefined without a `dataDir`. */
  get headers(): CheckpointPersister["headers"] | undefined {
    return this.#persister?.headers
  }

  /** Reads the checkpoints on disk. Undefined unless the replica stores whole copies. */
  get source(): CheckpointPersister["source"] | undefined {
    return this.#fullCopyPersister?.source
  }

  /**
   * Returns the storage-related options that every new instance of the replica protocol needs, whether or not
   * that instance starts from a checkpoint.
   */
  protocolOptions(): Pick<ReplicaOptions, "shelf" | "staged" | "probation" | "storeDamage"> {
    return {
      storeDamage: () => this.#scrubber?.fatalDamage,
      ...this.#fullCopyPersister?.protocolOptions(),
      ...this.#persister?.probationOptions(),
    }
  }

  /**
   * Calls `make` with the newest persisted checkpoint and returns its result. Returns undefined if there is
   * no intact checkpoint.
   */
  restore<Protocol>(make: (beginning: RestoreOptions) => Protocol): Protocol | undefined {
    this.#scrubber?.reset()
    return this.#persister?.restore((kept) =>
      make(
        this.#fullCopyPersister === undefined
          ? { shardOf: kept.header, shardHeaders: Array.from(this.headers ?? [], ({ header }) => header) }
          : { restore: kept },
      ),
    )
  }

  persist(changes: CheckpointChanges): void {
    this.#persister?.persist(changes)
  }

  /**
   * Allows the checkpoints older than position `below` to be deleted. Call this once enough replicas hold the
   * checkpoint at `below`.
   */
  release(below: number): void {
    this.#persister?.release(below)
  }

  /** Erases the checkpoints before position `seq` from the disk. */
  async eraseBefore(seq: number): Promise<void> {
    await this.#persister?.eraseBefore(seq)
  }

  /** Requests part of a checkpoint from a peer, which serves it from disk. */
  requestFromPeer(...request: Parameters<CheckpointTransfers["ask"]>): void {
    this.#transfers.ask(...request)
  }

  /** Returns `"emptied"` if the replica's own checkpoints are gone, so that its protocol must start again. */
  stage({ bucket, supersedes }: ReplicaOutput & { readonly _tag: "Stage" }): "staged" | "emptied" {
    if (this.#fullCopyPersister === undefined) this.#stage.add(bucket)
    const result = this.#fullCopyPersister?.stage(bucket, { supersedes }) ?? "staged"
    if (result === "emptied") this.#scrubber?.reset()
    return result
  }

  /**
   * Replaces the local checkpoint with a checkpoint fetched from a peer. Then calls `make` to build a
   * protocol instance from the new checkpoint.
   *
   * The result has two fields. `begun` is the protocol instance, or undefined if the stored checkpoint turns
   * out to be corrupt. `isWhole` is false if some rows of the fetched checkpoint are missing locally. In that
   * case the old checkpoint stays, the instance is built from the old checkpoint, and the replica later
   * fetches the missing rows.
   */
  install<Protocol>(
    checkpoint: StagedCheckpoint,
    make: (restore: Checkpoint, isWhole: boolean) => Protocol,
  ): { readonly isWhole: boolean; readonly begun: Protocol | undefined } {
    if (this.#fullCopyPersister === undefined)
      return {
        isWhole: true,
        begun: make({ header: checkpoint.header, rows: this.#stage.take(checkpoint) }, true),
      }
    this.#scrubber?.reset()
    const isWhole = this.#fullCopyPersister.holds(checkpoint)
    if (isWhole) this.#fullCopyPersister.install(checkpoint)
    return { isWhole, begun: this.#fullCopyPersister.restore((restore) => make(restore, isWhole)) }
  }

  /** Records on disk whether the replica is on probation, so that probation survives a restart. */
  setProbation(probation: ProbationState): void {
    this.#persister?.setProbation(probation)
  }

  /**
   * Moves the stored checkpoints to a separate file, and starts an empty store. Returns that file's path, unless it
   * is damaged.
   */
  putAside(seq: number, state: "diverged" | "damaged"): string | undefined {
    this.#scrubber?.reset()
    return this.#persister?.putAside(seq, state)
  }

  /** Copies the stored checkpoints to a file whose name adds `ending`. Throws on a disk error. */
  copy(ending: string): void {
    this.#persister?.copy(ending)
  }

  /** Stops serving and fetching checkpoints. */
  stopTransfers(): void {
    this.#transfers.close()
    if (this.#scrubber !== undefined) scrubbers.delete(this.#scrubber)
  }

  close(): void {
    this.stopTransfers()
    this.#persister?.close()
  }
}

/**
 * Default number of batches between checkpoints. Replaying 10,000 single-command batches after a restart
 * takes only about 100 ms, and larger batches trigger a checkpoint sooner. In measurements with an interval
 * of 1,000, checkpoints delayed about 1% of sequential calls.
 */
export const CHECKPOINT_EVERY_BATCHES = 10_000
