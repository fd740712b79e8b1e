import { existsSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { type Digest, type GroupName, type Partition, type ReplicaId } from "@lockstep/core"
import type { ReplicaOptions, ReplicaStatus } from "@lockstep/replication"
import { decodeHeader } from "./segment.ts"
import { sqlite } from "./sqlite.ts"
import { replaceNow } from "./synced.ts"

/** How far a replica has executed a log, at least. */
export interface Executed {
  readonly seq: number
  readonly chain?: Digest
}

/** What a replica has of a log that is not there. */
export interface LostLog extends Executed {
  readonly logId: string
  /** Its newest checkpoint on the disk, where there is one. */
  readonly checkpoint: number | undefined
}

/**
 * Which logs a replica has executed, in a file of its folder: it outlives the process, and says more than the checkpoints, because a replica may have executed much and
 * kept none yet. So a log that was lost, or has lost entries, is still missed after a restart.
 */
export class KnownLogs {
  readonly #directory: string
  readonly #name: string
  readonly #logId: string
  #logs: Record<string, Executed> | undefined

  constructor(
    directory: string,
    of: {
      readonly group: GroupName
      readonly replica: ReplicaId
      readonly partition: Partition
      readonly logId: string
    },
  ) {
    this.#directory = directory
    this.#name = `${of.group}-${of.partition}-${of.replica}`
    this.#logId = of.logId
  }

  /** What a protocol is to find in the log again. */
  begin(): Pick<ReplicaOptions, "before"> {
    const { seq, chain } = this.#current ?? {}
    return seq === undefined || chain === undefined ? {} : { before: { seq, chain } }
  }

  get #current(): Executed | undefined {
    return this.#read()[this.#logId]
  }

  /** The log that this replica would forget if it began with the one that is there now. Nothing where it has executed that one, too. */
  lost(forgotten: ReadonlyArray<string>): LostLog | undefined {
    const logs = this.#read()
    if (logs[this.#logId] !== undefined) return undefined
    const [logId, executed] = Object.entries(logs).at(-1) ?? []
    if (logId === undefined || executed === undefined || forgotten.includes(logId)) return undefined
    const kept = this.#checkpoint()
    return { logId, ...executed, checkpoint: kept?.logId === logId ? kept.seq : undefined }
  }

  /** As soon as something of the log was executed, it is missed where it is not there. */
  note(replicaHost: { readonly status: ReplicaStatus }): void {
    if (this.#current === undefined) this.left(replicaHost.status)
  }

  /** It ends here, or halts: the log must show this position, and everything before, as it was. */
  left({ applied: seq, chain, actors, sessions, executed }: ReplicaStatus): void {
    // one that has not read as far again knows less than the life before
    if (actors + sessions + executed > 0 && seq > (this.#current?.seq ?? 0)) this.#write({ seq, chain })
  }

  /** Others have proven this replica wrong: what it executed counts for nothing. */
  disproved(): void {
    if (this.#current !== undefined) this.#write({ seq: 0 })
  }

  get #file(): string {
    return join(this.#directory, `${this.#name}.logs`)
  }

  #read(): Readonly<Record<string, Executed>> {
    return (this.#logs ??= existsSync(this.#file)
      ? (JSON.parse(readFileSync(this.#file, "utf8")) as Record<string, Executed>) // by `write`, below
      : this.#ofEarlierRelease())
  }

  /** On return it is on the disk. */
  #write(executed: Executed): void {
    const { [this.#logId]: _, ...others } = this.#read()
    this.#logs = { ...others, [this.#logId]: executed } // the last one is the one that was followed last
    replaceNow(this.#file, `${JSON.stringify(this.#logs, undefined, 2)}\n`)
  }

  /** A folder that no release with this file has written to yet: its checkpoint, and its journal, say whose they are. */
  #ofEarlierRelease(): Record<string, Executed> {
    const logs: Record<string, Executed> = {}
    if (!existsSync(this.#directory)) return logs
    for (const name of readdirSync(this.#directory)) {
      // what was put aside of a log is put back where that log is there again
      const [, aside] = name.startsWith(`${this.#name}.`) ? (/\.of-(.+)$/.exec(name) ?? []) : []
      if (aside === this.#logId) logs[aside] = { seq: 0 }
      else if (/^\.\d{1,15}\.journal$/.test(name.slice(this.#name.length)) && name.startsWith(this.#name)) {
        const header = decodeHeader(readFileSync(join(this.#directory, name)))
        if (header !== undefined) logs[header.logId] ??= { seq: 0 }
      }
    }
    const kept = this.#checkpoint()
    if (kept !== undefined && kept.seq > 0) logs[kept.logId] = { seq: kept.seq }
    return logs
  }

  /** The newest checkpoint, where it can be read: what is wrong with it is told by whoever needs it. */
  #checkpoint(): { readonly logId: string; readonly seq: number } | undefined {
    const file = join(this.#directory, `${this.#name}.sqlite`)
    if (!existsSync(file)) return undefined
    try {
      const database = new (sqlite().DatabaseSync)(file, { readOnly: true })
      try {
        const newest = "SELECT seq, log AS logId FROM checkpoint ORDER BY seq DESC LIMIT 1"
        return database.prepare(newest).get() as { logId: string; seq: number } | undefined // by the schema
      } finally {
        database.close()
      }
    } catch {
      return undefined
    }
  }
}

/** For the operator: what is missing, what this replica has, and what to do. */
export function missing(
  lost: LostLog,
  log: { readonly group: GroupName; readonly partition: Partition },
): string {
  const { logId, seq, checkpoint } = lost
  const has =
    checkpoint === undefined || checkpoint === 0
      ? `this replica has executed ${seq} entries of it, and kept no checkpoint`
      : `this replica holds a checkpoint at its entry ${checkpoint}`
  return `the log of ${log.group}/${log.partition} is another one than ${logId}, and ${has}. To begin with the new log would forget that, so nothing is executed. Where \`servers\` (LOCKSTEP_SERVERS) names the wrong ones, correct it. Where the servers have lost the log, restore it (docs/operating/backup.md). To give it up, start all replicas with forgetLogs: ["${logId}"] (LOCKSTEP_FORGET_LOGS=${logId}): what they hold of it is put aside`
}
