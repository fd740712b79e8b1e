import {
  checkJetStream,
  type Connection,
  openConnection,
  ServerTooOld,
  UnknownGroup,
  UnsafeSetting,
  LogUnavailable,
} from "@lockstep/nats"
import { findErasedActors } from "@lockstep/operator/earlier"
import { type GroupStatusSnapshot, readLog, salvageNoticesOf } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { needsTruncation } from "@lockstep/runtime"
import { readMemberDifference } from "../deployment/cluster-members.ts"
import { findUnlistedLiveGroups } from "../deployment/live-groups.ts"
import { describeMissingGroup } from "../deployment/missing-group.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { findProjectGroups, type Project } from "../project/project.ts"
import { type BackupTimes, readBackupTimes } from "./backups.ts"
import type { DoctorFinding, DoctorObservation } from "./finding.ts"
import { checkRemovedClasses } from "./removed-classes.ts"
import { surveyUntilCaughtUp } from "./replicas.ts"
import {
  checkClusterMembers,
  checkServersReplied,
  FULL_DISK_REMEDY,
  requestServerReports,
  SERVER_UPGRADE_REMEDY,
  type ServerReport,
} from "./servers.ts"
import { checkTruncation } from "./truncation.ts"
import { measureLoad } from "./placement.ts"

/** The observations that `lockstep doctor` has made of a running deployment. */
export interface DeploymentObservations {
  /** The servers that replied. */
  readonly servers: ReadonlyArray<ServerReport>
  /** The project's groups. Empty if the servers are unreachable. */
  readonly groups: ReadonlyArray<ObservedGroup>
  /** The reasons why a server or a group could not be examined. */
  readonly obstacles: ReadonlyArray<DoctorFinding>
  /** The names of the groups to which no class on this machine belongs. */
  readonly unlisted?: ReadonlyArray<string>
  readonly backupTimes?: BackupTimes
  readonly storedValues?: ReadonlyArray<DoctorObservation>
  readonly removedClasses?: ReadonlyArray<DoctorObservation>
  readonly load?: ReadonlyArray<DoctorObservation>
  readonly truncation: ReadonlyArray<DoctorObservation>
}

export interface ObservedGroup {
  /** The manifest, narrowed to this group. */
  readonly manifest: Manifest
  /** Undefined if the group could not be read. */
  readonly survey: GroupStatusSnapshot | undefined
}

/** Queries the servers and all groups. Without `project`, examines the groups that the manifest names. */
export async function observeDeployment(
  manifest: Manifest,
  project: Project | undefined,
): Promise<DeploymentObservations> {
  const obstacles: Array<DoctorFinding> = []
  let [servers, groups]: [DeploymentObservations["servers"], DeploymentObservations["groups"]] = [[], []]
  try {
    const options = { ...operatorConnectionOptionsOf(manifest), name: "lockstep-doctor" }
    await using connection = await openConnection(options, undefined, "messages")
    const [reports, members] = await Promise.all([
      requestServerReports(connection, manifest),
      readMemberDifference(connection, manifest),
    ])
    servers = reports.filter(({ isDisabled }) => isDisabled !== true)
    obstacles.push(...checkServersReplied(manifest, reports), ...checkClusterMembers(members))
    if (!managesServers(manifest)) await checkJetStream(connection)
    const listed = project && (await findProjectGroups(project, connection))
    const manifests = listed
      ? listed.map((group) => group.manifest)
      : groupNamesOf(manifest).map((name) => manifestOfGroup(manifest, name))
    const unlisted = await findUnlistedLiveGroups(
      connection,
      manifest,
      manifests.map(({ group }) => group),
    )
    manifests.push(...unlisted.map((name) => manifestOfGroup(manifest, name)))
    groups = await surveyGroups(connection, manifests, obstacles)
    const surveys = groups.flatMap(({ survey }) => survey ?? [])
    const truncation = await checkTruncation(connection, surveys)
    groups = await Promise.all(groups.map((group) => withSizesAfterTruncation(connection, group)))
    const removed = await Promise.all(surveys.map((survey) => checkRemovedClasses(connection, survey)))
    const stored = surveys.map(async (survey) => {
      const { classes } = listed?.find((one) => one.manifest.group === survey.group) ?? {}
      const erased = classes ? await findErasedActors({ connection, survey, mode: classes.mode }) : []
      return [
        ...salvageNoticesOf(survey).map(({ found, remedy }) => ({ found, remedy, isWarning: true })),
        ...erased,
      ]
    })
    const storedValues = (await Promise.all(stored)).flat()
    const load = await Promise.all(surveys.map((survey) => measureLoad(connection, manifest, survey)))
    return {
      servers,
      groups,
      obstacles,
      truncation,
      storedValues,
      load: load.flat(),
      removedClasses: removed.flat(),
      unlisted: project ? unlisted : [],
      backupTimes: await readBackupTimes(connection, surveys),
    }
  } catch (cause) {
    const truncation = [{ unexamined: "the logs could not be read" }]
    return { servers, groups, obstacles: [...obstacles, findingOf(cause, manifest)], truncation }
  }
}

function surveyGroups(
  connection: Connection,
  manifests: ReadonlyArray<Manifest>,
  obstacles: Array<DoctorFinding>,
): Promise<ReadonlyArray<ObservedGroup>> {
  return Promise.all(
    manifests.map(async (manifest) => ({
      manifest,
      survey: await surveyUntilCaughtUp(connection, manifest).catch(
        (cause: unknown) => void obstacles.push(findingOf(cause, manifest)),
      ),
    })),
  )
}

/** Measures the logs again that were due, because a busy log is largest just before it is truncated. */
async function withSizesAfterTruncation(
  connection: Connection,
  { manifest, survey }: ObservedGroup,
): Promise<ObservedGroup> {
  if (survey === undefined) return { manifest, survey }
  const logs = survey.logs.map(async (log) =>
    needsTruncation(log)
      ? { ...log, bytes: (await readLog(connection, survey.group, log.partition)).log.bytes }
      : log,
  )
  return { manifest, survey: { ...survey, logs: await Promise.all(logs) } }
}

export function findingOf(cause: unknown, manifest: Manifest): DoctorFinding {
  if (cause instanceof UnknownGroup) {
    const { message, next } = describeMissingGroup(manifest)
    return { found: message, remedy: next }
  }
  const found = errorMessageOf(cause)
  if (cause instanceof Failure) return { found, remedy: cause.next }
  if (cause instanceof ServerTooOld) return { found, remedy: SERVER_UPGRADE_REMEDY }
  if (cause instanceof UnsafeSetting) return { found, remedy: `set ${cause.setting} to ${cause.wanted}` }
  if (cause instanceof LogUnavailable && cause.isRefused && managesServers(manifest))
    return {
      found,
      remedy:
        "use the keys and certificates that the servers were rendered with, or render and reload the servers",
    }
  return {
    found,
    remedy: managesServers(manifest)
      ? `start the servers with the configuration from \`lockstep render\`, and make sure this machine can reach them. ${FULL_DISK_REMEDY}`
      : "make sure this machine can reach the cluster, and that the operator has what `lockstep permissions` prints",
  }
}
