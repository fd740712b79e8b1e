import { randomUUID } from "node:crypto"
import { type ActorDefinition, type Callers, type Determinism, Executor } from "@lockstep/actor"
import { type Build, genesisRoster, LEGACY_SEMANTICS, type Partition, type ReplicaId } from "@lockstep/core"
import type { Connection, Environment, GroupDescriptor } from "@lockstep/nats"
import {
  OrphanedReplica,
  type ReplicaInput,
  type ReplicaOptions,
  type ReplicaProtocol,
  type ReplicationMode,
} from "@lockstep/replication"
import { Checkpoints } from "./checkpoints.ts"
import type { DiskMarker } from "../storage/disk-marker.ts"
import { eventOf, type HostEvent } from "./events.ts"
import type { HostOptions } from "./host-options.ts"
import { cautionOf } from "../group/hosting.ts"
import type { Journaling } from "../storage/journal.ts"
import { KnownLogs, missing } from "../storage/known-logs.ts"
import { openJournal } from "../storage/locked-journal.ts"
import type { Executions } from "../telemetry/traces/executions.ts"
import type { ReplicaTimes } from "../telemetry/metrics/replica-times.ts"
import type { Replications } from "../telemetry/traces/replications.ts"
import { Rounds } from "../telemetry/traces/rounds.ts"
import type { TimeAhead } from "../dev/time-ahead.ts"

/** One replica of one partition, as it is started. */
export interface StartedReplica {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly replica: ReplicaId
  readonly partition: Partition
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly options: HostOptions
  readonly determinism: Determinism
  readonly build: Build
  readonly environment: Environment
  /** Of a group that is developed. */
  readonly ahead: TimeAhead | undefined
  /** For a replica that reads no log. */
  readonly disk: DiskMarker | undefined
  /** Where anybody measures. */
  readonly times: ReplicaTimes | undefined
}

/** How it is replicated, and who watches. */
interface Surroundings {
  readonly mode: ReplicationMode
  readonly observer: Executions
  readonly replications: Replications
}

/** What a replica works with on its machine, as far as its mode uses it; and the protocols that begin with that, one after the other. */
export class ReplicaParts {
  readonly checkpoints: Checkpoints | undefined
  readonly journal: Journaling | undefined
  /** Where one replica executes, and the others are given what it came to. */
  readonly executor: Executor | undefined
  /** Which logs it has executed, where it has a folder to remember them in. */
  readonly knownLogs: KnownLogs | undefined
  /** In place of any other protocol, where its log is gone. */
  readonly #orphaned: OrphanedReplica | undefined
  readonly #started: StartedReplica
  readonly #surroundings: Surroundings

  constructor(
    started: StartedReplica,
    surroundings: Surroundings,
    listener: {
      readonly onInput: (input: ReplicaInput) => void
      readonly onEvent: (event: HostEvent) => void
    },
  ) {
    this.#started = started
    this.#surroundings = surroundings
    const { mode, observer } = surroundings
    const { partition, definitions, options, times } = started
    const { onInput, onEvent } = listener
    const uses = new Set(mode.uses)
    const place = this.#place
    const knownLogs =
      uses.has("log") && options.dataDir !== undefined ? new KnownLogs(options.dataDir, place) : undefined
    const lost = knownLogs?.lost(options.forgetLogs ?? [])
    if (lost === undefined) this.knownLogs = knownLogs
    else {
      const found = { lostLog: lost.logId, applied: lost.seq, why: missing(lost, place) }
      this.#orphaned = new OrphanedReplica(place, found)
    }
    // where it may not begin, its folder stays as it is
    const dataDir = lost === undefined ? options.dataDir : undefined
    // first: its folder may be another process's
    if (uses.has("journal"))
      this.journal = openJournal(
        { ...place, dataDir },
        {
          onJournaled: (write) => onInput({ _tag: "Journaled", write }),
          onFailed: (error) => onEvent({ event: "journal-failed", partition, error }),
          onBlocked: (error) =>
            onInput(error === undefined ? { _tag: "JournalResumed" } : { _tag: "JournalFailed", error }),
          onDamaged: () => started.disk?.lose(),
          onCut: (cut) => onEvent({ event: "journal-cut", partition, ...cut }),
        },
      )
    if (mode.traits.executes !== "all")
      this.executor = new Executor({
        definitions,
        callers: this.#callers,
        clock: Date.now,
        random: Math.random,
        uuid: randomUUID,
        onUncaught: (uncaught) => onEvent(eventOf({ event: "actor-threw", ...uncaught }, partition)),
        observer,
        ...(times && { stopwatch: times }),
        ...(mode.state && { state: mode.state }),
      })
    if (!uses.has("checkpoints")) return
    try {
      const kept = { ...place, dataDir, storage: mode.storage, times }
      this.checkpoints = new Checkpoints(started.connection, kept, listener)
    } catch (cause) {
      void this.journal?.close() // it may be started again in this process
      throw cause
    }
  }

  /** It does nothing before an operator has decided. */
  get isOrphaned(): boolean {
    return this.#orphaned !== undefined
  }

  /** The first protocol of this process. `isRestored`: it begins with a checkpoint. */
  begin(): { readonly protocol: ReplicaProtocol; readonly isRestored: boolean } {
    try {
      const restored = this.checkpoints?.restore((beginning) => this.make(beginning))
      return { protocol: restored ?? this.make({}), isRestored: restored !== undefined }
    } catch (cause) {
      this.checkpoints?.close()
      void this.journal?.close()
      throw cause
    }
  }

  /** Another protocol, in place of the one before. */
  make(beginning: Partial<ReplicaOptions>): ReplicaProtocol {
    const { group, definitions, options, determinism, build, environment, times, disk } = this.#started
    const { mode, observer, replications } = this.#surroundings
    replications.end()
    if (this.#orphaned !== undefined) return this.#orphaned
    return mode.replica({
      ...this.#place,
      definitions,
      determinism,
      build,
      callers: this.#callers,
      semantics: group.semantics ?? LEGACY_SEMANTICS,
      mayWaive: environment === "development",
      acceptsEngines: options.accept?.includes("other-engine") === true,
      caution: cautionOf(options.actors, group),
      checkpointEveryBatches: group.checkpointEveryBatches,
      checkpointEveryBytes: group.checkpointEveryBytes,
      incarnation: randomUUID(),
      observer,
      ...(times && { stopwatch: times }),
      ...(mode.traits.executes !== "all" && { shipments: replications }),
      ...(mode.traits.decides === "quorum" && { quorums: new Rounds(this.#place) }),
      ...(options.actorBytesMax !== undefined && { actorBytesMax: options.actorBytesMax }),
      ...(this.journal && { journal: this.journal.records() }),
      ...this.checkpoints?.begin(),
      ...this.knownLogs?.begin(),
      ...disk?.begin({ journalFirst: this.journal?.first, hasCheckpoint: beginning.restore !== undefined }),
      ...beginning,
    })
  }

  /** Resolves when all that was written is on the disk. */
  async close(): Promise<void> {
    this.#surroundings.replications.end()
    await this.journal?.close()
    this.checkpoints?.close()
  }

  get #callers(): Callers {
    const { group, options } = this.#started
    const isNamed = group.authority !== undefined || options.accept?.includes("unverified-callers") === true
    return isNamed ? "named" : "anonymous"
  }

  /** Which replica it is, and of which log. */
  get #place(): Pick<ReplicaOptions, "group" | "partition" | "replica" | "roster" | "logId"> {
    const { group, partition, replica } = this.#started
    const first = genesisRoster(group.replicas)
    // who reads no log learns of later rosters here alone
    const roster = this.#surroundings.mode.uses.includes("log") ? first : (group.rosters[partition] ?? first)
    const logId = group.logIds[partition] ?? ""
    return { group: group.group, partition, replica, roster, logId }
  }
}
