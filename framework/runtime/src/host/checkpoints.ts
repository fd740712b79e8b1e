import type { Connection } from "@lockstep/nats"
import {
  type Checkpoint,
  type CheckpointChanges,
  type Probation,
  type ReplicaInput,
  type ReplicaOptions,
  type ReplicationMode,
  Stage,
  type StagedBucket,
  type StagedCheckpoint,
} from "@lockstep/replication"
import type { HostEvent } from "./events.ts"
import { Keeper } from "../storage/keeper.ts"
import type { Place } from "../telemetry/place.ts"
import type { ReplicaTimes } from "../telemetry/metrics/replica-times.ts"
import { Transfers } from "../transport/transfers.ts"

/** The protocol options that carry a restored checkpoint. */
type Beginning = Pick<ReplicaOptions, "restore" | "shardOf">

/**
 * Manages one replica's checkpoints: persists its own if it has a `dataDir`, and fetches and installs those
 * of its peers.
 */
export class Checkpoints {
  readonly #keeper: Keeper | undefined
  /**
   * The persister, if it stores full checkpoints. Undefined if it stores erasure-coded shards, which cannot
   * be restored alone.
   */
  readonly #copies: Keeper | undefined
  /** Collects a fetched checkpoint in memory if there is no `#fullCopyPersister`. */
  readonly #stage = new Stage()
  readonly #transfers: Transfers

  constructor(
    connection: Connection,
    of: Place & {
      readonly logId: string
      readonly storage: ReplicationMode["storage"]
      readonly dataDir: string | undefined
      readonly times: ReplicaTimes | undefined
    },
    listener: {
      readonly onInput: (input: ReplicaInput) => void
      readonly onEvent: (event: HostEvent) => void
    },
  ) {
    const { onInput, onEvent } = listener
    if (of.dataDir !== undefined)
      this.#keeper = new Keeper(of.dataDir, of, onEvent, (seq, fetched) =>
        onInput({ _tag: "Persisted", seq, fetched }),
      )
    this.#copies = of.storage === "shards" ? undefined : this.#keeper
    this.#transfers = new Transfers(connection, of, this.#keeper, (from, answer) =>
      onInput({ _tag: "Answer", from, answer }),
    )
  }

  /** Size of the checkpoint files in bytes. Undefined without a `dataDir`. */
  get bytes(): number | undefined {
    return this.#keeper?.bytes
  }

  /** Returns the storage options for any new protocol instance, whether or not it restores a checkpoint. */
  begin(): Pick<ReplicaOptions, "shelf" | "staged" | "probation"> {
    return { ...this.#copies?.begin(), ...this.#keeper?.trial() }
  }

  /**
   * Calls `make` with the newest persisted checkpoint and returns its result. Returns undefined if there is
   * no intact checkpoint.
   */
  restore<Protocol>(make: (beginning: Beginning) => Protocol): Protocol | undefined {
    return this.#keeper?.restore((kept) =>
      make(this.#copies === undefined ? { shardOf: kept.header } : { restore: kept }),
    )
  }

  keep(changes: CheckpointChanges): void {
    this.#keeper?.keep(changes)
  }

  /**
   * Allows checkpoints older than `below` to be deleted, because enough replicas hold the one at that
   * position.
   */
  release(below: number): void {
    this.#keeper?.release(below)
  }

  /** Requests part of a checkpoint from a peer, which serves it from disk. */
  ask(...request: Parameters<Transfers["ask"]>): void {
    this.#transfers.ask(...request)
  }

  stage(bucket: StagedBucket): void {
    if (this.#copies === undefined) this.#stage.add(bucket)
    else this.#copies.stage(bucket)
  }

  /**
   * Replaces the local checkpoint with a staged one from a peer, and returns the protocol that `make` builds
   * from it as `begun`. `begun` is undefined if the data reads back corrupt. If a bucket turns out to be
   * missing, `isWhole` is false: the replica resumes from its old checkpoint, as after a restart, and fetches
   * the bucket.
   */
  install<Protocol>(
    checkpoint: StagedCheckpoint,
    make: (restore: Checkpoint) => Protocol,
  ): { readonly isWhole: boolean; readonly begun: Protocol | undefined } {
    if (this.#copies === undefined)
      return {
        isWhole: true,
        begun: make({ header: checkpoint.header, rows: this.#stage.take(checkpoint) }),
      }
    const isWhole = this.#copies.holds(checkpoint)
    if (isWhole) this.#copies.install(checkpoint)
    return { isWhole, begun: this.#copies.restore(make) }
  }

  /** Records on disk that probation has started or ended, so the state survives a restart. */
  putOn(probation: Probation): void {
    this.#keeper?.putOn(probation)
  }

  /**
   * Copies the stored checkpoints to a separate file and clears the store. Returns that file's path, if one
   * was written.
   */
  putAside(seq: number): string | undefined {
    return this.#keeper?.putAside(seq)
  }

  /** Stops serving and fetching checkpoints. */
  leave(): void {
    this.#transfers.close()
  }

  close(): void {
    this.leave()
    this.#keeper?.close()
  }
}
