import { openConnection, ServerTooOld, UnknownGroup, UnsafeSetting } from "@lockstep/nats"
import { Failure, reasonOf } from "../failure.ts"
import { operatorOf } from "../keys/operator.ts"
import { loadClasses, weaknesses } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { type Survey, surveyOver } from "../status/survey.ts"
import { certificates, keyModes, killMs } from "./files.ts"
import { type Check, checked, type Finding } from "./finding.ts"
import { clocks, copies, disks, drainTimes, voters } from "./group.ts"
import { askServers, fsync, type ServerReport, silentServers, UPGRADE, versions } from "./servers.ts"

/**
 * Runs all checks of `lockstep doctor`. Read-only. If the group is unreachable, the checks that need it have
 * the result `unknown`.
 */
export async function examine(manifest: Manifest, out: string): Promise<ReadonlyArray<Check>> {
  const { servers, survey, obstacles } = await look(manifest)
  const isHeard = survey !== undefined && survey.replicas.length > 0
  return [
    checked("zones", await zones(manifest)),
    checked("key modes", keyModes(manifest, out)),
    checked("certificates", certificates(manifest, Date.now())),
    checked("servers", obstacles),
    checked("server versions", servers && versions(servers)),
    checked("fsync", servers && fsync(servers)),
    checked("copies of the log", survey && copies(manifest, survey)),
    checked("replicas", survey && voters(survey)),
    checked("disks", servers && disks(manifest, servers, survey)),
    checked("clocks", servers && clocks(servers, survey)),
    checked("drain time", isHeard ? drainTimes(survey, killMs(manifest, out)) : undefined),
  ]
}

interface Seen {
  servers?: ReadonlyArray<ServerReport>
  survey?: Survey
  readonly obstacles: Array<Finding>
}

async function look(manifest: Manifest): Promise<Seen> {
  const seen: Seen = { obstacles: [] }
  try {
    await using connection = await openConnection({ ...operatorOf(manifest), name: "lockstep-doctor" })
    const servers = await askServers(connection, manifest)
    if (servers.length > 0) seen.servers = servers
    seen.obstacles.push(...silentServers(manifest, servers))
    const expected = manifest.replicas.map(({ name }) => name)
    seen.survey = await surveyOver(connection, { group: manifest.group, expected })
  } catch (cause) {
    seen.obstacles.push(findingOf(cause))
  }
  return seen
}

async function zones(manifest: Manifest): Promise<ReadonlyArray<Finding>> {
  const remedy = "fix the manifest, run lockstep render, start the services, then run lockstep apply"
  try {
    return weaknesses(manifest, await loadClasses(manifest)).map((found) => ({ found, remedy }))
  } catch (cause) {
    return [findingOf(cause)]
  }
}

function findingOf(cause: unknown): Finding {
  const found = reasonOf(cause)
  if (cause instanceof Failure) return { found, remedy: cause.next }
  if (cause instanceof UnknownGroup) return { found, remedy: "lockstep apply" }
  if (cause instanceof ServerTooOld) return { found, remedy: UPGRADE }
  if (cause instanceof UnsafeSetting) return { found, remedy: `set ${cause.setting} to ${cause.wanted}` }
  return {
    found,
    remedy:
      "start the servers with the configuration from `lockstep render`, and make sure this machine can reach them",
  }
}
