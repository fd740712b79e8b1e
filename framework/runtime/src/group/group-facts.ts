import { existsSync, readdirSync } from "node:fs"
import { join } from "node:path"
import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  LogUnavailable,
  purposeFromMetadata,
  readEnvelopes,
  readStreamInfo,
  recordsReplicaStarts,
  streamName,
} from "@lockstep/nats"
import { PRIMARY_BACKUP_ENTRIES } from "@lockstep/replication"
import { isClassShapeArray } from "../classes/class-shape.ts"
import { agree, agreeOnItems } from "../control/agree.ts"
import { ask } from "../control/ask.ts"
import { STATUS } from "../control/questions.ts"
import type { GroupFacts } from "./class-split.ts"
import { readJsonFile } from "../storage/json-file.ts"

/** What a group's stream metadata says about it. */
export interface RecordedFacts extends GroupFacts {
  readonly logId: string | undefined
}

/** Reads a group's record. Returns undefined if the group does not exist. Rejects with LogUnavailable. */
export async function readRecordedFacts(
  connection: Connection,
  group: string,
): Promise<RecordedFacts | undefined> {
  const info = await readStreamInfo(connection, streamName(GroupName(group), Partition(0)))
  if (info === undefined) return undefined
  const { metadata = {} } = info.config
  const { mode: kind, settings, classes = [] } = purposeFromMetadata(metadata) ?? {}
  const emptyLog = recordsReplicaStarts(metadata) ? "unused" : "empty"
  const log = kind === undefined && info.state.last_seq === 0 ? emptyLog : undefined
  return { kind, settings, classes, log, logId: metadata["log_id"] }
}

/**
 * Reads what a replica's files say about a group. Returns undefined if the folder holds no files of the
 * group, or only those of an earlier log than `logId`.
 */
export function readStoredFacts(
  folder: string,
  {
    group,
    replica,
    logId,
  }: { readonly group: string; readonly replica: string; readonly logId?: string | undefined },
): GroupFacts | undefined {
  const files = existsSync(folder) ? readdirSync(folder) : []
  const ofPartition = files.filter((file) => file.startsWith(`${group}-0-${replica}.`))
  const has = (ending: RegExp): boolean => ofPartition.some((file) => ending.test(file))
  const history = readJsonFile(join(folder, `${group}-${replica}.shapes`))
  const cached = readJsonFile(join(folder, `${group}-${replica}.group`))
  if (ofPartition.length === 0 && history === undefined) return undefined
  if (logId !== undefined && (history?.["logId"] ?? logId) !== logId) return undefined
  const shapes = history?.["shapes"]
  return {
    classes: isClassShapeArray(shapes) ? shapes.map(({ type }) => type) : [],
    usesLog: cached === undefined ? has(/\.logs$/) || undefined : false,
    usesJournal: has(/\.(journal|lock)$/) || (has(/\.sqlite$/) && has(/\.logs$/) ? false : undefined),
  }
}

/** How long to collect status reports. A missing report only means that less is known. */
const REPORTS_TIMEOUT_MS = 500

/**
 * Asks a group's running replicas for their mode and classes, and returns what most of the replies say.
 * Only operators may ask in a group with server permissions.
 */
export async function readReportedFacts(connection: Connection, group: string): Promise<GroupFacts> {
  const reports = await ask(STATUS, { connection, group }, undefined, {
    timeoutMs: REPORTS_TIMEOUT_MS,
    resendMs: REPORTS_TIMEOUT_MS / 2,
    validate: ({ mode, shapes }) => ({
      kind: String(mode.kind),
      classes: shapes.map(({ type }) => String(type)),
    }),
  })
  const majority = Math.floor(reports.size / 2) + 1
  const classes = agreeOnItems(reports, majority, { itemsOf: (report) => report.classes, keyOf: String })
  return {
    kind: agree(reports, majority, (a, b) => a.kind === b.kind)?.kind,
    classes: classes.map(({ first }) => first),
  }
}

/** The entries that only a primary and its backups write. */
const TERM_KINDS: ReadonlySet<number> = new Set([
  PRIMARY_BACKUP_ENTRIES.kinds.Renewal.kind,
  PRIMARY_BACKUP_ENTRIES.kinds.Candidacy.kind,
])

/** Infers a group's mode from the entries in its log. Learns nothing if this user may not read entries. */
export async function readLoggedFacts(connection: Connection, group: string): Promise<GroupFacts> {
  const stream = streamName(GroupName(group), Partition(0))
  try {
    // Replicas' entries come first, because any caller can append a batch to any log.
    for (const writer of ["replica", "client"])
      for await (const { envelope } of readEnvelopes(connection, {
        stream,
        subject: `cmd.${group}.0.${writer}.*`,
      }))
        return {
          classes: [],
          usesLog: true,
          usesJournal: envelope._tag === "Unknown" && TERM_KINDS.has(envelope.kind),
        }
    const { state } = (await readStreamInfo(connection, stream)) ?? {}
    // Only replicas that do not use the log leave nothing but start markers in it.
    const hasOnlyMarkers = state?.first_seq === 1 && state.messages > 0
    return { classes: [], usesLog: hasOnlyMarkers ? false : undefined }
  } catch (cause) {
    if (cause instanceof LogUnavailable) return { classes: [] }
    throw cause
  }
}

/** Combines facts from several sources. Where they differ, the first source counts. */
export function mergeFacts(first: GroupFacts, second: GroupFacts | undefined): GroupFacts {
  return {
    classes: [...first.classes, ...(second?.classes ?? [])],
    kind: first.kind ?? second?.kind,
    settings: first.settings ?? second?.settings,
    usesLog: first.usesLog ?? second?.usesLog,
    usesJournal: first.usesJournal ?? second?.usesJournal,
    log: first.log ?? second?.log,
  }
}
