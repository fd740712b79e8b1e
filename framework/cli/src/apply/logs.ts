import { GroupName } from "@lockstep/core"
import { describeGroup, GroupMismatch, UnknownGroup, UnsafeSetting } from "@lockstep/nats"
import { createGroup, type CreateGroupOptions } from "@lockstep/runtime"
import { Failure } from "../failure.ts"
import { operatorOf } from "../keys/operator.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { askReplicas, type Survey } from "../status/survey.ts"
import type { Deployment } from "./deployment.ts"
import type { Step } from "./step.ts"

const ENTRY_BYTES_MAX = 1024 * 1024
/** One copy was refused before, where a class promises more. */
const SAFETY = { environment: "production", accept: ["single-copy-log"] } as const

/** Undefined where the group is there, with all its logs. */
export async function creation({ connection, manifest, names }: Deployment): Promise<Step | undefined> {
  const { group, partitions, log } = manifest
  try {
    await describeGroup(connection, GroupName(group), SAFETY)
    return undefined
  } catch (cause) {
    if (cause instanceof UnsafeSetting)
      throw new Failure("refused", `${cause.message} Nothing was changed.`, "lockstep doctor")
    // a log is missing where an earlier run was cut off
    if (!(cause instanceof UnknownGroup || cause instanceof GroupMismatch)) throw cause
  }
  const [survivor] = (await askReplicas(connection, group, names, 500)).replicas
  if (survivor !== undefined)
    throw new Failure(
      "refused",
      `a log of ${group} is gone, and ${survivor.replica} has known it. Nothing was changed.`,
      "restore it, as docs/operating/backup.md says",
    )
  return {
    text: `create group ${group}: partitions ${partitions}, copies ${log.copies}, voters ${names.join(", ")}`,
    run: () => ensureLogs(manifest, { replicas: names, signed: true }),
  }
}

/** A cluster counts a server by its name until the system account removes it, for which nobody has a key. One that takes over the name is filled by the others. */
export function checkServers({ manifest: { log, placeOf } }: Deployment, { logs }: Survey): void {
  // of a server that it has not met since its start, the leader gives a sentence in place of the name
  const gone = logs
    .flatMap(({ copies }) => copies)
    .find(({ server }) => !log.servers.some(({ name }) => name === server) && !server.includes(" "))
  if (gone === undefined) return
  throw new Failure(
    "refused",
    `${placeOf("log", "servers")}: ${gone.server} has a copy of the log, and is not in the manifest. Nothing was changed.`,
    `call its replacement ${gone.server}, too, on whichever host; then lockstep keys, lockstep render, and the same command again`,
  )
}

/** Logs only grow. */
export function logSteps({ connection, manifest }: Deployment, { logs }: Survey): ReadonlyArray<Step> {
  const { group, partitions, log, placeOf } = manifest
  if (logs.length !== partitions)
    throw new Failure(
      "refused",
      `${placeOf("partitions")}: the number of partitions is for good. Nothing was changed.`,
      `write partitions: ${logs.length}, or name another group`,
    )
  const found = { copies: logs.map((one) => one.copiesWanted), maxBytes: logs.map((one) => one.bytesMax) }
  const growths = (["copies", "maxBytes"] as const).flatMap((name) => {
    const [least, most] = [Math.min(...found[name]), Math.max(...found[name])]
    if (most > log[name])
      throw new Failure(
        "refused",
        `${placeOf("log", name)}: the log has more than that, and logs only grow. Nothing was changed.`,
        `write ${name}: ${most}, or more`,
      )
    return least < log[name] ? `${name} from ${least} to ${log[name]}` : []
  })
  const run = async (): Promise<void> => {
    const { replicas, authority } = await describeGroup(connection, GroupName(group))
    await ensureLogs(manifest, { replicas, signed: authority !== undefined })
  }
  return growths.length === 0 ? [] : [{ text: `grow the log: ${growths.join(", ")}`, run }]
}

/** In words. */
export function staleCopies({ logs }: Survey): ReadonlyArray<string> {
  return logs.flatMap(({ partition, copies, copiesWanted }) => {
    const { length } = copies.filter(({ isCurrent }) => isCurrent)
    return length < copiesWanted ? `log ${partition} has ${length} of ${copiesWanted} copies current` : []
  })
}

/** `origin`: what the group is made with, or was. */
async function ensureLogs(
  manifest: Manifest,
  origin: Pick<CreateGroupOptions, "replicas" | "signed">,
): Promise<void> {
  const { group, partitions, log } = manifest
  const { differences } = await createGroup({
    ...operatorOf(manifest),
    ...SAFETY,
    group,
    partitions,
    ...origin,
    log: { copies: log.copies, maxBytes: log.maxBytes, maxEntryBytes: ENTRY_BYTES_MAX },
  })
  if (differences !== undefined) throw new Error(differences.join("; "))
}
