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

/** What a protocol begins with. */
type Beginning = Pick<ReplicaOptions, "restore" | "shardOf">

/** The checkpoints of one replica: what it keeps of its own, where it has a folder, and what it fetches of its peers'. */
export class Checkpoints {
  readonly #keeper: Keeper | undefined
  /** The keeper, where what it keeps is enough to begin with. */
  readonly #copies: Keeper | undefined
  /** Where a checkpoint of peers is gathered otherwise. */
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

  /** What its files take on the disk, where there are any. */
  get bytes(): number | undefined {
    return this.#keeper?.bytes
  }

  /** What any protocol may use of them, also one that begins anew. */
  begin(): Pick<ReplicaOptions, "shelf" | "staged" | "probation"> {
    return { ...this.#copies?.begin(), ...this.#keeper?.trial() }
  }

  /** What `make` makes of the newest one that is kept, if there is one and it is whole. */
  restore<Protocol>(make: (beginning: Beginning) => Protocol): Protocol | undefined {
    return this.#keeper?.restore((kept) =>
      make(this.#copies === undefined ? { shardOf: kept.header } : { restore: kept }),
    )
  }

  keep(changes: CheckpointChanges): void {
    this.#keeper?.keep(changes)
  }

  /** Enough replicas hold the one at this position: older ones may go. */
  release(below: number): void {
    this.#keeper?.release(below)
  }

  /** Of a peer, which answers from its disk. */
  ask(...request: Parameters<Transfers["ask"]>): void {
    this.#transfers.ask(...request)
  }

  stage(bucket: StagedBucket): void {
    if (this.#copies === undefined) this.#stage.add(bucket)
    else this.#copies.stage(bucket)
  }

  /**
   * Puts a peer's checkpoint, all of which is staged, in place of what is kept, and yields what `make` makes of it: nothing where the disk rots as fast as it is
   * written. Where something of it is missing after all, the replica goes on as after a restart, and fetches that.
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

  /** The replica is on probation from here on, or has passed it: that outlives its process. */
  putOn(probation: Probation): void {
    this.#keeper?.putOn(probation)
  }

  /** Copies what is kept into a file of its own, and forgets it. Yields the file, where there is one. */
  putAside(seq: number): string | undefined {
    return this.#keeper?.putAside(seq)
  }

  /** Hears and asks no peer any more. */
  leave(): void {
    this.#transfers.close()
  }

  close(): void {
    this.leave()
    this.#keeper?.close()
  }
}
