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

/** What a process is started with. */
export interface Build {
  readonly mode: ReplicationMode
  readonly definitions: ReadonlyMap<string, ActorDefinition>
}

/** What a node needs of its cluster. */
export interface Surroundings {
  nowMs: number
  readonly log: Log
  /** What a replica starts with, but for what is its own. */
  options(node: Node): Omit<AnyReplicaOptions, "replica" | "definitions" | "determinism">
  /** Whatever a replica says that is not about its own disk. */
  carryOut(node: Node, output: ReplicaOutput): void
}

/** A machine with a disk, on which one replica runs, or none. */
export class Node {
  readonly name: ReplicaId
  disk = new Disk()
  protocol: ReplicaProtocol | undefined
  /** What is under way to this replica. */
  readonly inbox: Array<ReplicaInput> = []
  build: Build
  /** By how much its machine's clock is wrong. */
  clockAheadMs = 0
  /** Overrides for its next starts. */
  options: Partial<AnyReplicaOptions> = {}
  readonly #around: Surroundings
  #isAttached = false
  /** Up to where it has been given the log. */
  #read = 0

  constructor(name: ReplicaId, build: Build, around: Surroundings) {
    this.name = name
    this.build = build
    this.#around = around
  }

  /** A new process, in place of one that may be running, perhaps of another build: it knows what is on the disk. */
  restart(actorClass?: ActorClass): void {
    if (actorClass !== undefined) this.build = { ...this.build, definitions: defineActors([actorClass]) }
    this.#begin()
  }

  #begin(fetched?: Checkpoint): void {
    this.stop()
    const { mode, definitions } = this.build
    const { newest } = this.disk.checkpoints
    const restore = fetched ?? (mode.storage === "copies" ? newest : undefined)
    this.protocol = mode.replica({
      ...this.#around.options(this),
      ...this.options,
      replica: this.name,
      definitions,
      determinism: "guarded",
      journal: this.disk.journal.map(({ bytes }) => bytes),
      ...(restore && { restore }),
      ...(restore === undefined && newest && { shardOf: newest.header }),
    })
    this.#attach()
  }

  /** The process dies: what was not synced is gone, and what was under way to it. */
  stop(): void {
    this.protocol = undefined
    this.inbox.length = 0
    this.disk.loseUnsynced()
  }

  /** What it says is carried out, and given back. */
  step(input: ReplicaInput, now = at(this.#around.nowMs, this.clockAheadMs)): ReadonlyArray<ReplicaOutput> {
    const outputs = this.protocol?.step(input, now) ?? []
    for (const output of outputs) this.#carryOut(output)
    return outputs
  }

  /** The disk is gone as well. */
  lose(): void {
    this.stop()
    this.disk = new Disk()
  }

  /** It is given what is new in the log. */
  read(entriesMax = Number.POSITIVE_INFINITY): void {
    if (this.protocol === undefined) return
    if (!this.#isAttached) this.#attach()
    const { entries, lost } = this.#around.log
    const next = entries.slice(this.#read, this.#read + entriesMax)
    this.#read += next.length
    const given = next.filter(({ seq }) => !lost.includes(seq))
    if (given.length > 0) this.step({ _tag: "Entries", entries: given })
  }

  /** What it wrote is on its disk. */
  sync(): void {
    for (let done = this.disk.sync(); done !== undefined; done = this.disk.sync()) this.step(done)
  }

  /** What is under way to it arrives; what it leads to is under way then. */
  hear(): void {
    for (let left = this.inbox.length; left > 0; left--) {
      const input = this.inbox.shift()
      if (input === undefined) return // it has begun anew
      this.step(input)
    }
  }

  /** Something is under way to it, or to its disk. */
  get isBusy(): boolean {
    return this.protocol !== undefined && (this.inbox.length > 0 || this.disk.isBusy)
  }

  /** The log holds what it has not been given. */
  get isBehind(): boolean {
    return this.protocol !== undefined && this.#read < this.#around.log.entries.length
  }

  #attach(): void {
    const { log } = this.#around
    const { firstSeq, entries } = log
    this.#isAttached = true
    this.step({ _tag: "Attached", logId: "log", firstSeq, lastSeq: entries.length })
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
        return this.#begin(fetched)
      }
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
