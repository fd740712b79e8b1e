import type { ActorClass, Determinism } from "@lockstep/actor"
import type { Acceptance, ConnectionOptions, Environment, LogSettings } from "@lockstep/nats"
import type { HostEvent } from "./events.ts"

/** Which replica of which group runs, and what it hosts. */
export interface HostOptions extends Omit<ConnectionOptions, "name"> {
  /** The classes that the group hosts. All replicas of a group are given the same. */
  readonly actors: ReadonlyArray<ActorClass>
  /** Which replica this is: one of the group's names, or a new one where it is a standby. */
  readonly replica: string
  /** Default: `"main"`. */
  readonly group?: string
  /**
   * The group need not know this replica yet: until an operator names it (`changeMembership`), it follows the log without a vote.
   * It says that the name is no mistake, and nothing else: a replica that has a vote uses it. Default: false.
   */
  readonly standby?: boolean
  /** Makes the group, if there is none, with these replicas. Where it is left out, the group must exist. */
  readonly create?: {
    readonly replicas: ReadonlyArray<string>
    readonly partitions?: number
    readonly checkpointEveryBatches?: number
    readonly log?: Partial<LogSettings>
  }
  /** Default: `"production"` where NODE_ENV says so, `"development"` elsewhere. Production refuses unsafe settings. */
  readonly environment?: Environment
  /**
   * A folder for this replica's checkpoints, and its journal where its classes have a primary, of its own. With it, a replica that starts again
   * begins at its last checkpoint; without it, at the first entry of the log, or with what its peers hold.
   */
  readonly dataDir?: string
  /**
   * Bytes of actors in memory, about, for each partition: ones that were not needed for longest are left on the disk until a command
   * needs them. Default: an eighth of what the heap or the container has room for, shared by the partitions, and at most 256 MiB. Without `dataDir` all actors are in memory.
   */
  readonly actorBytesMax?: number
  /**
   * This replica truncates the log behind checkpoints that f+1 replicas hold on their disks, but for so many entries: ones
   * that are a little behind need not fetch a checkpoint. Needs the permission to purge. Default: it does so where half of the log's room is used, if it may.
   */
  readonly truncateMarginEntries?: number
  /** Unsafe settings that are knowingly accepted. */
  readonly accept?: ReadonlyArray<Acceptance>
  /**
   * Ids of logs that are lost for good, as `waits` names them: the replica begins with the log that is there now, although it holds what those had. That is put aside in
   * its folder. Without it, a replica that misses its log waits, and executes nothing.
   */
  readonly forgetLogs?: ReadonlyArray<string>
  /**
   * With `multiMaster` and `leaderless`: ids of disk losses, as `waits` names them. The replica recovers from
   * the peers that answer, and gives up acknowledged writes that only its disk and the absent peers held.
   * A later loss has another id.
   */
  readonly acceptDataLoss?: ReadonlyArray<string>
  /**
   * Default: `"checked"` in development, where every command runs twice, on copies: it takes the longer the larger the actor is. `"guarded"` in
   * production. All replicas use one.
   */
  readonly determinism?: Determinism
  /**
   * What this build is called, in place of a digest of its code. All replicas of one build say the same, and another build says another name. Needed where
   * each machine bundles the code itself, and where a class reads a configuration while it is loaded.
   */
  readonly build?: string
  /** The default of `drain`'s `deadlineMs`, which operators can read. Default: 10 000. */
  readonly drainMs?: number
  /** Spans of commands name the actor's key. Default: false, because a key may be personal data. */
  readonly traceKeys?: boolean
  /** What it throws is an uncaught exception of the process, and does not stop the replica. */
  readonly onEvent?: (event: HostEvent) => void
}
