import { GroupName } from "@lockstep/core"
import { describeGroup, GroupMismatch, UnknownGroup, UnsafeSetting } from "@lockstep/nats"
import { createGroup, type CreateGroupOptions } from "@lockstep/runtime"
import { Failure } from "../failure.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { requestReplicaReports, type GroupStatusSnapshot } from "../status/survey.ts"
import type { Deployment } from "./deployment.ts"
import type { ApplyStep } from "./step.ts"

const ENTRY_BYTES_MAX = 1024 * 1024
/**
 * Options for `createGroup` that allow a log with only one copy, which production mode normally rejects.
 * Allowing a single copy is safe here: manifest validation has already failed if any actor class needs more
 * copies than the manifest specifies.
 */
const SAFETY_OPTIONS = { environment: "production", accept: ["single-copy-log"] } as const

/** Returns the step that creates the group, or undefined if the group and all its logs exist. */
export async function planGroupCreation({
  connection,
  manifest,
  names,
}: Deployment): Promise<ApplyStep | undefined> {
  const { group, partitions, log } = manifest
  try {
    await describeGroup(connection, GroupName(group), SAFETY_OPTIONS)
    return undefined
  } catch (cause) {
    if (cause instanceof UnsafeSetting)
      throw new Failure("refused", `${cause.message} Nothing was changed.`, "lockstep doctor")
    // a log can be missing because an earlier run was interrupted
    if (!(cause instanceof UnknownGroup || cause instanceof GroupMismatch)) throw cause
  }
  const [survivor] = (await requestReplicaReports(connection, group, names, 500)).replicas
  if (survivor !== undefined)
    throw new Failure(
      "refused",
      `a log of group ${group} is missing from the NATS servers. Replica ${survivor.replica} is still running, so the log was probably lost, and an empty log will not be created in its place. Nothing was changed.`,
      "restore the log from a backup (docs/operating/backup.md)",
    )
  return {
    text: `create group ${group}: partitions ${partitions}, copies ${log.copies}, voters ${names.join(", ")}`,
    run: () => ensureLogs(manifest, { replicas: names, signed: true }),
  }
}

/**
 * Throws a `Failure` if a NATS server that holds a copy of a log is missing from the manifest. Removing a
 * server from a NATS cluster requires the system account, for which no key is generated. To replace a server,
 * give the new one the same name, and it will copy the data from the other servers.
 */
export function checkNoServerRemoved(
  { manifest: { log, placeOf } }: Deployment,
  { logs }: GroupStatusSnapshot,
): void {
  // for a server that it has not seen since it started, the leader reports a sentence instead of a name
  const gone = logs
    .flatMap(({ copies }) => copies)
    .find(({ server }) => !log.servers.some(({ name }) => name === server) && !server.includes(" "))
  if (gone === undefined) return
  throw new Failure(
    "refused",
    `${placeOf("log", "servers")}: server ${gone.server} holds a copy of the log but is not in the manifest. Nothing was changed.`,
    `add server ${gone.server} back to the manifest (to replace that server, keep the name and change the host). Then run lockstep keys, lockstep render and lockstep apply`,
  )
}

/**
 * Plans the step that raises the logs' `copies` and `maxBytes` settings to the manifest's values. Returns an
 * empty list if the settings already match. Throws a `Failure` if the manifest lowers either setting or
 * changes the number of partitions.
 */
export function planLogGrowth(
  { connection, manifest }: Deployment,
  { logs }: GroupStatusSnapshot,
): ReadonlyArray<ApplyStep> {
  const { group, partitions, log, placeOf } = manifest
  if (logs.length !== partitions)
    throw new Failure(
      "refused",
      `${placeOf("partitions")}: the number of partitions of an existing group cannot be changed. Nothing was changed.`,
      `set partitions: ${logs.length} in the manifest, or create a separate group under a new name`,
    )
  const found = { copies: logs.map((one) => one.copiesWanted), maxBytes: logs.map((one) => one.bytesMax) }
  const growths = (["copies", "maxBytes"] as const).flatMap((name) => {
    const [least, most] = [Math.min(...found[name]), Math.max(...found[name])]
    if (most > log[name])
      throw new Failure(
        "refused",
        `${placeOf("log", name)}: the manifest sets log.${name} to ${log[name]}, but the existing log has ${most}, and this setting cannot be lowered. Nothing was changed.`,
        `set ${name}: ${most} or higher`,
      )
    return least < log[name] ? `${name} from ${least} to ${log[name]}` : []
  })
  const run = async (): Promise<void> => {
    const { replicas, authority } = await describeGroup(connection, GroupName(group))
    await ensureLogs(manifest, { replicas, signed: authority !== undefined })
  }
  return growths.length === 0 ? [] : [{ text: `grow the log: ${growths.join(", ")}`, run }]
}

/** Returns one message for each log that has fewer up-to-date copies than configured. */
export function describeStaleCopies({ logs }: GroupStatusSnapshot): ReadonlyArray<string> {
  return logs.flatMap(({ partition, copies, copiesWanted }) => {
    const { length } = copies.filter(({ isCurrent }) => isCurrent)
    return length < copiesWanted
      ? `the log of partition ${partition} has only ${length} of ${copiesWanted} copies up to date`
      : []
  })
}

/**
 * Creates the group's logs, or raises the copy count and size limit of existing logs to the manifest's
 * values. `origin` holds the group settings that were fixed at creation: the replicas, and whether clients
 * sign their requests.
 */
async function ensureLogs(
  manifest: Manifest,
  origin: Pick<CreateGroupOptions, "replicas" | "signed">,
): Promise<void> {
  const { group, partitions, log } = manifest
  const { differences } = await createGroup({
    ...operatorConnectionOptionsOf(manifest),
    ...SAFETY_OPTIONS,
    group,
    partitions,
    ...origin,
    log: { copies: log.copies, maxBytes: log.maxBytes, maxEntryBytes: ENTRY_BYTES_MAX },
  })
  if (differences !== undefined) throw new Error(differences.join("; "))
}
