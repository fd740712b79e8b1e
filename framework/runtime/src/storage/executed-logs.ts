import { existsSync, readdirSync, readFileSync, renameSync, rmSync } from "node:fs"
import { writeFile } from "node:fs/promises"
import { join } from "node:path"
import type { Digest, GroupName, Partition } from "@lockstep/core"
import type { ReplicaOptions, ReplicaStatus } from "@lockstep/replication"
import { encodeJsonFile, readJsonFile } from "./json-file.ts"
import { decodeSegmentHeader } from "./segment.ts"
import { openSqlite } from "./sqlite.ts"
import { fsyncDirectory, replaceFileAtomically } from "./synced.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"

/**
 * A log position up to which a replica is known to have executed. The replica may have executed further.
 * `chain` is the cumulative hash of the log's entries up to that position.
 */
export interface ExecutedPosition {
  readonly seq: number
  readonly chain?: Digest
}

/** A log whose entries this replica has executed, but that is missing from the NATS servers. */
export interface LostLog extends ExecutedPosition {
  readonly logId: string
  /**
   * Log position of the newest checkpoint that the replica took while executing the lost log. Undefined if
   * there is no such checkpoint.
   */
  readonly checkpoint: number | undefined
}

/** After a crash, a replica knows how far it had executed about this long before. */
const RECORD_INTERVAL_MS = 2000

/**
 * A file in `dataDir` that records which logs a replica has executed, and up to which position. A restarted
 * replica uses the file to detect that the NATS servers have lost the log or some of its entries. Checkpoints
 * cannot serve this purpose, because a replica can execute many entries before it takes its first checkpoint.
 */
export class LogExecutionHistory {
  readonly #directory: string
  readonly #name: string
  readonly #logId: string
  #logs: Record<string, ExecutedPosition> | undefined
  #recordedAtMs = 0
  #recording: Promise<void> | undefined

  constructor(directory: string, of: ReplicaLocation & { readonly logId: string }) {
    this.#directory = directory
    this.#name = fileStemOf(of)
    this.#logId = of.logId
  }

  /**
   * Returns the last log position that this replica recorded as executed, and the log's cumulative hash at
   * that position. The replication protocol receives both as startup options, and checks that the log still
   * has the same hash at that position.
   */
  protocolOptions(): Pick<ReplicaOptions, "before"> {
    const { seq, chain } = this.#current ?? {}
    return seq === undefined || chain === undefined ? {} : { before: { seq, chain } }
  }

  /** The recorded position in the current log, or 0. */
  get seq(): number {
    return this.#current?.seq ?? 0
  }

  get #current(): ExecutedPosition | undefined {
    return this.#read()[this.#logId]
  }

  /**
   * Returns the log that this replica executed last, if the NATS servers now hold a different log.
   *
   * Returns undefined if the replica has never executed any log, or has executed the servers' current log
   * before. Also returns undefined if the earlier log's id is in `forgotten`, the list of logs that an
   * operator has chosen to abandon.
   */
  findLostLog(forgotten: ReadonlyArray<string>): LostLog | undefined {
    const logs = this.#read()
    if (logs[this.#logId] !== undefined) return undefined
    const [logId, executed] = Object.entries(logs).at(-1) ?? []
    if (logId === undefined || executed === undefined || forgotten.includes(logId)) return undefined
    const kept = this.#checkpoint()
    return { logId, ...executed, checkpoint: kept?.logId === logId ? kept.seq : undefined }
  }

  /**
   * Records the current log's id on disk once the replica has executed something from that log. After a
   * restart, the replica can then detect that the log was lost. From then on, records the position in the
   * background, so that the replica can detect lost entries after a power failure too.
   */
  recordProgress(replicaHost: { readonly status: ReplicaStatus }, nowMs: number): void {
    if (this.#current === undefined) return this.recordPosition(replicaHost.status)
    if (this.#recording !== undefined || nowMs - this.#recordedAtMs < RECORD_INTERVAL_MS) return
    this.#recordedAtMs = nowMs
    const { applied: seq, chain } = replicaHost.status
    if (seq <= this.seq) return
    this.#recording = this.#writeInBackground({ seq, chain })
      .catch(() => undefined) // the earlier position stays valid, and checkpoints report a failing disk
      .finally(() => (this.#recording = undefined))
  }

  async flush(): Promise<void> {
    await this.#recording
  }

  /** Records that the current log replaces the earlier ones, because an operator has restored the group. */
  adopt(): void {
    if (this.#current === undefined) this.#write({ seq: 0 })
  }

  /**
   * Records the last log position that the replica executed, and the log's cumulative hash at that position.
   * Called when the replica shuts down or halts. After a restart, the replica checks that the log is
   * unchanged up to that position.
   */
  recordPosition({ applied: seq, chain, actors, sessions, executed }: ReplicaStatus): void {
    // Never lower the position: a replica that is still replaying knows less than its previous incarnation.
    if (actors + sessions + executed > 0 && seq > this.seq) this.#write({ seq, chain })
  }

  /**
   * Resets the record of how far this replica has executed the current log to position 0. Called when the
   * other replicas have shown that this replica's state is wrong.
   */
  discardPosition(): void {
    if (this.#current !== undefined) this.#write({ seq: 0 })
  }

  get #file(): string {
    return join(this.#directory, `${this.#name}.logs`)
  }

  #read(): Readonly<Record<string, ExecutedPosition>> {
    return (this.#logs ??= positionsIn(readJsonFile(this.#file)) ?? this.#inferFromFiles())
  }

  /**
   * Stores how far this replica has executed the current log. The write is durable when this method returns.
   */
  #write(executed: ExecutedPosition): void {
    this.#logs = this.#logsWith(executed)
    replaceFileAtomically(this.#file, encodeJsonFile(this.#logs))
  }

  async #writeInBackground(executed: ExecutedPosition): Promise<void> {
    const [before, logs, unfinished] = [this.#logs, this.#logsWith(executed), `${this.#file}.next`]
    await writeFile(unfinished, encodeJsonFile(logs), { flush: true })
    if (this.#logs !== before) return rmSync(unfinished) // `#write` has overtaken this write
    renameSync(unfinished, this.#file)
    this.#logs = logs
    await fsyncDirectory(this.#directory)
  }

  #logsWith(executed: ExecutedPosition): Record<string, ExecutedPosition> {
    const { [this.#logId]: _, ...others } = this.#read()
    return { ...others, [this.#logId]: executed } // the most recent log comes last
  }

  /**
   * Infers from the checkpoint and journal files which logs this replica has executed. This is the fallback
   * for a damaged `.logs` file, and for a `dataDir` from an earlier version of Lockstep, which wrote none.
   */
  #inferFromFiles(): Record<string, ExecutedPosition> {
    const logs: Record<string, ExecutedPosition> = {}
    if (!existsSync(this.#directory)) return logs
    for (const name of readdirSync(this.#directory)) {
      // Files of the current log that were set aside will be restored, so that log counts as executed.
      const [, aside] = name.startsWith(`${this.#name}.`) ? (/\.of-(.+)$/.exec(name) ?? []) : []
      if (aside === this.#logId) logs[aside] = { seq: 0 }
      else if (/^\.\d{1,15}\.journal$/.test(name.slice(this.#name.length)) && name.startsWith(this.#name)) {
        const header = decodeSegmentHeader(readFileSync(join(this.#directory, name)))
        if (header !== undefined) logs[header.logId] ??= { seq: 0 }
      }
    }
    const kept = this.#checkpoint()
    if (kept !== undefined && kept.seq > 0) logs[kept.logId] = { seq: kept.seq }
    return logs
  }

  /**
   * Returns the log id and position of the newest checkpoint. Returns undefined if the checkpoint is missing
   * or unreadable. Read errors are ignored here, because `CheckpointPersister` reports them.
   */
  #checkpoint(): { readonly logId: string; readonly seq: number } | undefined {
    const file = join(this.#directory, `${this.#name}.sqlite`)
    if (!existsSync(file)) return undefined
    try {
      const database = openSqlite(file, { readOnly: true })
      try {
        const newest = "SELECT seq, log AS logId FROM checkpoint ORDER BY seq DESC LIMIT 1"
        return database.prepare(newest).get() as { logId: string; seq: number } | undefined // matches the SQL schema
      } finally {
        database.close()
      }
    } catch {
      return undefined
    }
  }
}

function positionsIn(fields: object | undefined): Record<string, ExecutedPosition> | undefined {
  const isValid = fields !== undefined && Object.values(fields).every((one) => Number.isSafeInteger(one?.seq))
  return isValid ? (fields as Record<string, ExecutedPosition>) : undefined // written by `#write`
}

/**
 * Builds the operator message for a lost log: what is missing, what this replica holds, and how to recover.
 */
export function describeLostLog(
  lost: LostLog,
  log: { readonly group: GroupName; readonly partition: Partition },
): string {
  const { logId, seq, checkpoint } = lost
  const has =
    checkpoint === undefined || checkpoint === 0
      ? `this replica executed ${seq} entries of the log that it used before, and saved no checkpoint of the resulting state`
      : `this replica holds a checkpoint at entry ${checkpoint} of the log that it used before`
  return `the NATS servers hold a different log for ${log.group}/${log.partition} than the one that this replica used before (log id ${logId}), and ${has}. Execution is paused to protect the replica's data. If \`servers\` (LOCKSTEP_SERVERS) points to the wrong NATS servers, correct that setting. If the servers have lost the previous log, remove the empty log and run lockstep restore (docs/operating/recovery.md). To continue without the previous log, start all replicas with forgetLogs: ["${logId}"] (LOCKSTEP_FORGET_LOGS=${logId}). Each replica then renames its old data files and starts from the log that the servers hold now`
}
