import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type ActorClass, defineActor, defineActors } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  encodeIntoSharedBuffer,
  initialRoster,
  GroupName,
  Partition,
  ReplicaId,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import type { CheckpointChanges, ReplicaProtocol, ReplicationMode } from "@lockstep/replication"
import { CheckpointStore } from "../../framework/runtime/src/storage/store.ts"

/** The duration of one checkpoint. */
export interface CheckpointTime {
  /** From the triggering entry until the changes are computed: rows, digests and root. */
  readonly takenMs: number
  /** Until the changes are on disk (including fsync), and data of older checkpoints is deleted. */
  readonly keptMs: number
}

/**
 * One replica of one partition in this process, without servers: the protocol and the host's checkpoint
 * store. A checkpoint is due after every second batch, so that a small batch can trigger it.
 */
export class StandalonePartition implements Disposable {
  readonly #directory = mkdtempSync(join(tmpdir(), "lockstep-bench-"))
  readonly #store: CheckpointStore
  readonly #replica: ReplicaProtocol
  readonly #type: string
  readonly #batch = new BatchWriter()
  #seq = 0
  #number = 0
  #checkpoint = 0

  constructor(actorClass: ActorClass, mode: ReplicationMode, actorBytesMax: number) {
    const of = { group: GroupName("bench"), replica: REPLICA, partition: Partition(0), logId: "log" }
    this.#store = new CheckpointStore(this.#directory, of, mode.storage === "shards" ? "large" : "small")
    this.#type = defineActor(actorClass).type
    this.#replica = mode.replica({
      ...of,
      roster: initialRoster([REPLICA, ReplicaId("r1"), ReplicaId("r2")]),
      definitions: defineActors([actorClass]),
      determinism: "guarded",
      checkpointEveryBatches: 2,
      shelf: this.#store,
      actorBytesMax,
    })
    this.#replica.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0 })
    this.#entry(CORE_ENTRIES.encode("Opening", { client: CLIENT, number: 0 }))
  }

  /**
   * Executes these calls, each on its own actor, then one more call that triggers a checkpoint. Returns the
   * checkpoint's duration.
   */
  change(
    member: string,
    calls: Iterable<readonly [key: string, ...args: ReadonlyArray<string>]>,
  ): CheckpointTime {
    for (const [key, ...args] of calls)
      this.#batch.add(this.#type, member, key, encodeIntoSharedBuffer(args), undefined)
    if (this.#entry(this.#seal()) !== undefined) throw new Error("a checkpoint was taken too early")
    const [key, ...args] = LAST
    this.#batch.add(this.#type, "write", key, encodeIntoSharedBuffer(args), undefined)
    const last = this.#seal()
    const start = performance.now()
    const changes = this.#entry(last)
    if (changes === undefined) throw new Error("no checkpoint was taken")
    const taken = performance.now()
    // By now, f+1 replicas would hold the previous checkpoint.
    this.#store.write(changes, this.#checkpoint)
    const kept = performance.now()
    this.#checkpoint = changes.seq
    this.#replica.step({ _tag: "Persisted", seq: changes.seq })
    return { takenMs: taken - start, keptMs: kept - taken }
  }

  get actors(): number {
    return this.#replica.status.actors
  }

  [Symbol.dispose](): void {
    this.#store.close()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #seal(): Uint8Array {
    const number = this.#number
    this.#number += this.#batch.count
    return this.#batch.seal({ client: CLIENT, session: SESSION, number, settledBelow: number })
  }

  /** Feeds the next log entry to the replica. Returns the checkpoint that it triggers, if any. */
  #entry(payload: Uint8Array): CheckpointChanges | undefined {
    const seq = ++this.#seq
    const entry = { seq, timeNs: BigInt(seq) * 1_000_000n, source: `client.${CLIENT}`, payload }
    let changes: CheckpointChanges | undefined
    const outputs = [...this.#replica.step({ _tag: "Entries", entries: [entry] })]
    for (let output = outputs.shift(); output !== undefined; output = outputs.shift()) {
      if (output._tag === "Halt") throw new Error(output.report.detail)
      if (output._tag === "Persist") changes = output.changes
      if (output._tag === "Continue") outputs.push(...this.#replica.step({ _tag: "Continue" }))
    }
    return changes
  }
}

const REPLICA = ReplicaId("r0")
const CLIENT = ClientId("crqhmv-bench")
/** The seq of the entry that opens the session. */
const SESSION = SessionId(1)
const LAST = ["the last one", "changed"] as const
