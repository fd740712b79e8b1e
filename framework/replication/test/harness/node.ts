import { type ActorClass, type ActorDefinition, defineActors } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import type {
  Checkpoint,
  ReplicaInput,
  AnyReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
  ReplicationMode,
} from "@lockstep/replication"
import { Disk } from "./disk.ts"
import type { Log } from "./log.ts"
import { at } from "./now.ts"

/** The mode and actor classes of a replica process. */
export interface Build {
  readonly mode: ReplicationMode
  readonly definitions: ReadonlyMap<string, ActorDefinition>
}

/** The part of the cluster that a node uses. */
export interface Surroundings {
  nowMs: number
  readonly log: Log
  /** Returns the replica options that the cluster provides. */
  options(node: Node): Omit<AnyReplicaOptions, "replica" | "definitions" | "determinism">
  /** Handles a replica output that does not concern its own disk. */
  carryOut(node: Node, output: ReplicaOutput): void
}

/** A machine with a disk that runs at most one replica. */
export class Node {
  readonly name: ReplicaId
  disk = new Disk()
  protocol: ReplicaProtocol | undefined
  /** Inputs in flight to this replica. */
  readonly inbox: Array<ReplicaInput> = []
  build: Build
  /** Offset of the machine's wall clock. */
  clockAheadMs = 0
  /** The end of the log that this replica's server reports, if that server lags. */
  staleLastSeq: number | undefined
  /** Option overrides for subsequent starts. */
  options: Partial<AnyReplicaOptions> = {}
  readonly #around: Surroundings
  #isAttached = false
  /** Last log position delivered. */
  #read = 0

  constructor(name: ReplicaId, build: Build, around: Surroundings) {
    this.name = name
    this.build = build
    this.#around = around
  }

  /**
   * Replaces any running process with a new one that starts from the disk, optionally with another actor
   * class.
   */
  restart(actorClass?: ActorClass): void {
    if (actorClass !== undefined) this.build = { ...this.build, definitions: defineActors([actorClass]) }
    this.#begin()
  }

  #begin(fetched?: Checkpoint, takesOverAt?: number): void {
    this.stop()
    const { mode, definitions } = this.build
    const { newest } = this.disk.checkpoints
    const restore = fetched ?? (mode.storage === "copies" ? newest : undefined)
    this.protocol = mode.replica({
      ...this.#around.options(this),
      determinism: "guarded",
      ...this.options,
      replica: this.name,
      definitions,
      journal: this.disk.journal.map(({ bytes }) => bytes),
      ...(restore && { restore }),
      ...(takesOverAt !== undefined && { takesOverAt }),
      ...(restore === undefined && newest && { shardOf: newest.header }),
    })
    this.#attach()
  }

  /** Crashes the process. Unsynced writes and in-flight inputs are lost. */
  stop(): void {
    this.protocol = undefined
    this.inbox.length = 0
    this.disk.loseUnsynced()
  }

  /** Feeds one input to the replica, then carries out and returns its outputs. */
  step(input: ReplicaInput, now = at(this.#around.nowMs, this.clockAheadMs)): ReadonlyArray<ReplicaOutput> {
    const outputs = this.protocol?.step(input, now) ?? []
    for (const output of outputs) this.#carryOut(output)
    return outputs
  }

  /** Crashes the process and wipes the disk. */
  lose(): void {
    this.stop()
    this.disk = new Disk()
  }

  /** Delivers new log entries. */
  read(entriesMax = Number.POSITIVE_INFINITY): void {
    if (this.protocol === undefined) return
    if (!this.#isAttached) this.#attach()
    const { entries, lost } = this.#around.log
    const next = entries.slice(this.#read, this.#read + entriesMax)
    this.#read += next.length
    const given = next.filter(({ seq }) => !lost.includes(seq))
    if (given.length > 0) this.step({ _tag: "Entries", entries: given })
  }

  /** Connects to the log again before the next read, as after a lost connection. */
  reattach(): void {
    this.#isAttached = false
  }

  /** Completes all pending disk writes. */
  sync(): void {
    for (let done = this.disk.sync(); done !== undefined; done = this.disk.sync()) this.step(done)
  }

  /** Delivers the inputs now in the inbox. Inputs that they cause stay queued. */
  hear(): void {
    for (let left = this.inbox.length; left > 0; left--) {
      const input = this.inbox.shift()
      if (input === undefined) return // the replica restarted
      this.step(input)
    }
  }

  /** True if inputs or disk writes are pending. */
  get isBusy(): boolean {
    return this.protocol !== undefined && (this.inbox.length > 0 || this.disk.isBusy)
  }

  /** True if the log has undelivered entries. */
  get isBehind(): boolean {
    return this.protocol !== undefined && this.#read < this.#around.log.entries.length
  }

  #attach(): void {
    const { log } = this.#around
    const { firstSeq, entries } = log
    this.#isAttached = true
    this.step({ _tag: "Attached", logId: "log", firstSeq, lastSeq: this.staleLastSeq ?? entries.length })
    this.#read = Math.max(this.protocol?.status.from ?? 1, firstSeq) - 1
  }

  #carryOut(output: ReplicaOutput): void {
    switch (output._tag) {
      case "Journal":
      case "Persist":
        return this.disk.write(output)
      case "Trim":
        return this.disk.trim(output.below)
      case "Stage":
        return this.disk.checkpoints.stage(output.bucket)
      case "Install": {
        const fetched = this.disk.checkpoints.install(output.checkpoint, this.build.mode.storage)
        this.disk.journal = []
        this.#around.carryOut(this, output)
        return this.#begin(fetched, output.takesOverAt)
      }
      case "Reload":
        return this.#begin()
      case "Reattach":
        this.#isAttached = false
        return this.#around.carryOut(this, output)
      case "Continue":
        return void this.inbox.push({ _tag: "Continue" })
      default:
        return this.#around.carryOut(this, output)
    }
  }
}
