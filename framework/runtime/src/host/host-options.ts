import type { ActorClass, Determinism, Provider } from "@lockstep/actor"
import type { AcceptedRisk, ConnectionOptions, Environment, LogSettings } from "@lockstep/nats"
import type { HostEvent } from "../reports/host-event.ts"
import { type WatchdogSettings } from "../watchdog/watchdog.ts"

/** Options for `host()`, which runs one replica. */
export interface HostOptions extends Omit<ConnectionOptions, "name"> {
  /** The actor classes, of any modes. Pass the same classes to every replica. */
  readonly actors: ReadonlyArray<ActorClass>
  /** Values for `context.inject()`, from `provide()`. Default: each dependency creates its own value. */
  readonly dependencies?: ReadonlyArray<Provider>
  /** Name of this replica. Must be known to the group, unless `standby` is set. */
  readonly replica: string
  /**
   * The default group, for classes that name none. If they have several modes, one mode gets this group, and
   * the others get groups that are named after it, such as `main-multi-master`. Default: `"main"`.
   */
  readonly group?: string
  /** The groups that this replica belongs to. It ignores the classes of other groups. Default: all groups. */
  readonly groups?: ReadonlyArray<string>
  /**
   * Makes `host()` wait until it can join a group, instead of rejecting, while the servers are unreachable,
   * the log has no leader or the group does not exist. `group-waits` events give the reason. Aborting `signal`
   * ends the wait after the current attempt. The replica also rejoins a group after a `retired` event. Default: do not wait.
   */
  readonly wait?: { readonly signal?: AbortSignal }
  /**
   * Lets the replica start under a name that the group does not know yet. The replica then follows the log
   * without voting until an operator adds it with `changeMembership()`. The option only disables the check of
   * the name: if the replica is already a voter, it still votes. Default: false.
   */
  readonly standby?: boolean
  /**
   * Creates each group with these settings if it does not exist: see {@link createGroup}. `log` defaults to
   * one copy of up to 1 GiB, with entries of up to 1 MiB. Without `create`, the group must already exist.
   */
  readonly create?: {
    readonly replicas: ReadonlyArray<string>
    readonly partitions?: number
    readonly tags?: boolean | undefined
    readonly checkpointEveryBatches?: number
    readonly log?: Partial<LogSettings>
  }
  /**
   * Selects the safety checks: `"production"` rejects unsafe settings, and requires `dataDir`. Default: `"development"`
   * on a server of `lockstep dev` or `startServer()`, and in a group that `createGroup()` has created as development,
   * unless NODE_ENV is `production`. Otherwise `"production"`.
   */
  readonly environment?: Environment
  /**
   * Directory for this replica's checkpoints and, if its mode has one, its journal. Give each replica its
   * own. A restarted replica resumes from its last checkpoint there. Required in production. In development, a replica
   * without it replays the log or copies its peers' state. Groups other than the default group use `groups/<name>` in it.
   */
  readonly dataDir?: string
  /**
   * Approximate memory limit for actors, in bytes per partition. Least recently used actors are evicted, and
   * loaded from disk when a command needs them. Default: an eighth of the heap or container limit, divided
   * among the groups and partitions, and at most 256 MiB. Without `dataDir`, all actors stay in memory.
   */
  readonly actorBytesMax?: number
  /**
   * Makes this replica truncate the log whenever f+1 replicas have persisted a checkpoint. The value is the
   * number of entries to retain before that checkpoint, so that slightly lagging replicas can catch up from
   * the log. The replica needs NATS permission to purge the stream. By default, a replica with that
   * permission truncates the log once it is half full.
   */
  readonly truncateMarginEntries?: number
  /** Unsafe settings to allow despite the safety checks. */
  readonly accept?: ReadonlyArray<AcceptedRisk>
  /**
   * Ids of permanently lost logs that the replica should abandon. The replica shows such an id in the `waits`
   * field of its status. For each listed log, the replica renames its files within `dataDir` so that they are
   * not used, and then starts on the current log. Without this option, a replica whose log is gone waits and
   * executes nothing.
   */
  readonly forgetLogs?: ReadonlyArray<string>
  /**
   * For `multiMaster` and `leaderless`: lets a replica that has lost its disk recover without waiting for
   * unreachable peers. Pass the id of the disk loss, which the replica shows in the `waits` field of its
   * status. Acknowledged writes are lost if only the lost disk and the unreachable peers held them. Each disk
   * loss has a new id, so an id left in this option has no effect on a later loss.
   */
  readonly acceptDataLoss?: ReadonlyArray<string>
  /**
   * How commands are checked for nondeterminism: see {@link Determinism}. Must be the same on all replicas.
   * Default: `"guarded"` in production and `"checked"` in development. `"checked"` runs every command twice
   * on copies of the actor, so it is slower for large actors.
   */
  readonly determinism?: Determinism
  /**
   * A name that identifies this build instead of a digest of its code. Use the same name on all replicas of a
   * build, and a new name for each new build. Required if each machine bundles the code itself, or if a class
   * reads a file at load time.
   */
  readonly build?: string
  /**
   * The environment variables that the classes read, with their values. They become part of the build, so a state
   * machine never executes an entry again with another value. The option sets no variable. Leave secrets out, because
   * the log holds a digest of each value. Default: none.
   */
  readonly env?: Readonly<Record<string, string>>
  /**
   * Default `deadlineMs` for `drain()`, in milliseconds. Also shown in the replica's status report. Default:
   * 10,000.
   */
  readonly drainMs?: number
  /**
   * The time between two scheduled backups, in milliseconds. With it, the replica's metrics include the age of the last
   * good backup. The replica makes no backups itself.
   */
  readonly backupEveryMs?: number
  /**
   * Limits the CPU time and the memory of each call. Set `endsProcess` if a supervisor restarts this process: the group
   * then skips a call that never ends, without an operator. Default: a limit of 5 s, which is only reported.
   */
  readonly watchdog?: WatchdogSettings
  /**
   * If true, spans include the actor's key, and so do events and `report()`, which hide keys and values only in
   * production. Default: false, because keys may be personal data.
   */
  readonly traceKeys?: boolean
  /**
   * Receives the replica's operational events. An error thrown here becomes an uncaught exception of the
   * process, and does not interrupt the replica.
   */
  readonly onEvent?: (event: HostEvent) => void
}
