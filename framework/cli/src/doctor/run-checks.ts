import { openConnection, ServerTooOld, UnknownGroup, UnsafeSetting } from "@lockstep/nats"
import { Failure, errorMessageOf } from "../failure.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { loadClasses, findFaultToleranceGaps } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { type GroupStatusSnapshot, collectGroupStatus } from "../status/survey.ts"
import { checkCertificates, checkKeyPermissions, killTimeoutMsOf } from "./files.ts"
import { type DoctorCheckResult, toDoctorCheckResult, type DoctorFinding } from "./finding.ts"
import {
  checkClockSkew,
  checkLogCopies,
  checkDiskSpace,
  checkShutdownTimeouts,
  checkReplicaHealth,
} from "./group.ts"
import {
  requestServerReports,
  checkFsync,
  type ServerReport,
  checkServersReplied,
  SERVER_UPGRADE_REMEDY,
  checkServerVersions,
} from "./servers.ts"

/**
 * Runs all checks of `lockstep doctor`. Read-only. If the group is unreachable, the checks that need it have
 * the result `unknown`.
 */
export async function runDoctorChecks(
  manifest: Manifest,
  out: string,
): Promise<ReadonlyArray<DoctorCheckResult>> {
  const { servers, survey, obstacles } = await queryDeployment(manifest)
  const hasReplicaReports = survey !== undefined && survey.replicas.length > 0
  return [
    toDoctorCheckResult("zones", await checkZones(manifest)),
    toDoctorCheckResult("key modes", checkKeyPermissions(manifest, out)),
    toDoctorCheckResult("certificates", checkCertificates(manifest, Date.now())),
    toDoctorCheckResult("servers", obstacles),
    toDoctorCheckResult("server versions", servers && checkServerVersions(servers)),
    toDoctorCheckResult("fsync", servers && checkFsync(servers)),
    toDoctorCheckResult("copies of the log", survey && checkLogCopies(manifest, survey)),
    toDoctorCheckResult("replicas", survey && checkReplicaHealth(survey)),
    toDoctorCheckResult("disks", servers && checkDiskSpace(manifest, servers, survey)),
    toDoctorCheckResult("clocks", servers && checkClockSkew(servers, survey)),
    toDoctorCheckResult(
      "drain time",
      hasReplicaReports ? checkShutdownTimeouts(survey, killTimeoutMsOf(manifest, out)) : undefined,
    ),
  ]
}

interface Observations {
  servers?: ReadonlyArray<ServerReport>
  survey?: GroupStatusSnapshot
  readonly obstacles: Array<DoctorFinding>
}

async function queryDeployment(manifest: Manifest): Promise<Observations> {
  const seen: Observations = { obstacles: [] }
  try {
    await using connection = await openConnection({
      ...operatorConnectionOptionsOf(manifest),
      name: "lockstep-doctor",
    })
    const servers = await requestServerReports(connection, manifest)
    if (servers.length > 0) seen.servers = servers
    seen.obstacles.push(...checkServersReplied(manifest, servers))
    const expected = manifest.replicas.map(({ name }) => name)
    seen.survey = await collectGroupStatus(connection, { group: manifest.group, expected })
  } catch (cause) {
    seen.obstacles.push(findingOf(cause))
  }
  return seen
}

async function checkZones(manifest: Manifest): Promise<ReadonlyArray<DoctorFinding>> {
  const remedy = "fix the manifest, run lockstep render, start the services, then run lockstep apply"
  try {
    return findFaultToleranceGaps(manifest, await loadClasses(manifest)).map((found) => ({ found, remedy }))
  } catch (cause) {
    return [findingOf(cause)]
  }
}

function findingOf(cause: unknown): DoctorFinding {
  const found = errorMessageOf(cause)
  if (cause instanceof Failure) return { found, remedy: cause.next }
  if (cause instanceof UnknownGroup) return { found, remedy: "lockstep apply" }
  if (cause instanceof ServerTooOld) return { found, remedy: SERVER_UPGRADE_REMEDY }
  if (cause instanceof UnsafeSetting) return { found, remedy: `set ${cause.setting} to ${cause.wanted}` }
  return {
    found,
    remedy:
      "start the servers with the configuration from `lockstep render`, and make sure this machine can reach them",
  }
}
