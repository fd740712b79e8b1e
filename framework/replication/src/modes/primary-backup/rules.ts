/**
 * Options for {@link primaryBackup}. `replication` determines when a write is acknowledged, and so which
 * failures can lose it.
 */
export type PrimaryBackupOptions = {
  /** Number of replicas, including the primary. Default: 3. */
  readonly replicas?: number
  /** Overrides for the failure-detection timing. */
  readonly timing?: Partial<Timing>
} & (
  | {
      /** Acknowledge a write once every in-sync backup has persisted it. */
      readonly replication: "synchronous"
      /**
       * Minimum number of in-sync replicas, including the primary. Every acknowledged write is on that
       * many disks, and with fewer replicas, writes are refused. Default: 2, or 1 for a single replica. Two
       * replicas must state it, because they either refuse writes while one is away, or write to one disk.
       */
      readonly inSyncMin?: number
    }
  | {
      /** Acknowledge a write once `acknowledgements` backups have persisted it. */
      readonly replication: "semi-synchronous"
      /** Number of backups that must persist a write before it is acknowledged. Default: 1. */
      readonly acknowledgements?: number
      /**
       * What the primary does while fewer than `acknowledgements` backups are available. With `"refuse"`, the
       * primary refuses writes. With `"degrade"`, the primary records the lower requirement in the log, and
       * then accepts writes with the backups that remain, even if none remains. The replica's status counts
       * such commands in `degradedCommands`. Default: `"refuse"`.
       */
      readonly below?: "refuse" | "degrade"
    }
  | {
      /** Acknowledge a write once the primary has persisted it. A failover may lose the latest writes. */
      readonly replication: "asynchronous"
    }
)

/** Failure-detection timing of the primary-backup mode. */
export interface Timing {
  /**
   * How long a primary may go without renewing its lease before another replica can be elected, in
   * milliseconds. Measured by the log's timestamps. Default: 1000.
   */
  readonly leaseMs: number
  /**
   * The largest clock error that leases tolerate, in milliseconds. It must cover the clock skew between the
   * NATS servers that store the log, and the drift of a replica's clock during one lease. Must be less than
   * half of `leaseMs`. Default: 100.
   */
  readonly clockErrorMs: number
  /**
   * How long a backup may take to acknowledge records, in milliseconds. The primary removes a slower backup
   * from the in-sync set. Default: 500.
   */
  readonly backupTimeoutMs: number
}

export const DEFAULT_TIMING: Timing = { leaseMs: 1000, clockErrorMs: 100, backupTimeoutMs: 500 }

/**
 * The validated primary-backup options with defaults applied. Shared by the primary, the backups, and other
 * readers of the log.
 */
export interface PrimaryBackupRules extends Timing {
  readonly replication: PrimaryBackupOptions["replication"]
  readonly replicas: number
  readonly inSyncMin: number
  /** Number of backups that must persist a write. `Infinity` means all in-sync backups. */
  readonly acknowledgements: number
  readonly below: "refuse" | "degrade"
}

export function primaryBackupRulesOf(options: PrimaryBackupOptions): PrimaryBackupRules {
  const { replication, replicas = 3 } = options
  const timing = { ...DEFAULT_TIMING, ...options.timing }
  const k = replication === "semi-synchronous" ? (options.acknowledgements ?? 1) : 0
  const inSyncMin = replication === "synchronous" ? (options.inSyncMin ?? defaultInSyncMinOf(replicas)) : 1
  if (!Number.isSafeInteger(replicas) || replicas < 1)
    throw new RangeError(`\`replicas\` (${replicas}) must be an integer of at least 1.`)
  if (!Number.isSafeInteger(inSyncMin) || inSyncMin < 1 || inSyncMin > replicas)
    throw new RangeError(
      `\`inSyncMin\` (${inSyncMin}) must be an integer from 1 to \`replicas\` (${replicas}).`,
    )
  if (!Number.isSafeInteger(k) || k >= replicas || (replication === "semi-synchronous" && k < 1))
    throw new RangeError(
      `\`acknowledgements\` (${k}) must be an integer from 1 to the number of backups (${replicas - 1}).`,
    )
  if (timing.clockErrorMs * 2 >= timing.leaseMs)
    throw new RangeError(
      `\`timing.clockErrorMs\` (${timing.clockErrorMs}) must be less than half of \`timing.leaseMs\` (${timing.leaseMs}).`,
    )
  return {
    ...timing,
    replication,
    replicas,
    inSyncMin,
    acknowledgements: replication === "synchronous" ? Number.POSITIVE_INFINITY : k,
    below: replication === "semi-synchronous" ? (options.below ?? "refuse") : "degrade",
  }
}

function defaultInSyncMinOf(replicas: number): number {
  if (replicas !== 2) return Math.min(2, replicas)
  throw new RangeError(
    "Two synchronous replicas need `inSyncMin`. With 2, writes are refused while either replica is away. With 1, they go on, and are lost if the remaining disk fails. Three replicas have neither drawback.",
  )
}
