import { type Connection, listGroups } from "@lockstep/nats"
import { checkUnblocked } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { findEvidenceOfGroup } from "../apply/lost-log.ts"
import { retryWhileUnavailable } from "../deployment/deployment.ts"
import { findUnlistedGroups, readLiveModes, warnOfForgottenGroups } from "../deployment/live-groups.ts"
import { describeMissingGroup } from "../deployment/missing-group.ts"
import { selectNames } from "../deployment/replica-selection.ts"
import { type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { findProjectGroups, type Project } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import type { GroupAccess } from "./live-group.ts"

/** The time that replicas get to say that they hold data of a group that the servers lack. */
const EVIDENCE_TIMEOUT_MS = 4000

/**
 * Returns the groups that a backup copies. They and their modes come from the servers and the replicas. The classes
 * on this machine only show which groups must not be missing. Throws a `Failure`.
 */
export async function findGroupsToCopy(
  connection: Connection,
  project: Project,
  { groups, timeoutMs }: { readonly groups: ReadonlyArray<string>; readonly timeoutMs: number },
): Promise<ReadonlyArray<GroupAccess>> {
  const { manifest } = project
  const existing = await retryWhileUnavailable(timeoutMs, () => listGroups(connection))
  if (groups.length === 0) warnOfForgottenGroups(manifest, existing)
  const listed = await findProjectGroups(project, connection)
  const listedModes = new Map(listed.map((one) => [one.manifest.group, one.classes.mode]))
  const unlisted = await findUnlistedGroups(connection, manifest, [...listedModes.keys()])
  const selected = selectNames("--group", groups, [
    ...listedModes.keys(),
    ...unlisted.map(({ group }) => group),
  ])
  const mayOmit = groups.length === 0 && selected.some((name) => existing.includes(name))
  const names: Array<string> = []
  for (const name of selected) {
    if (!existing.includes(name)) {
      const missing = manifestOfGroup(manifest, name)
      if (!mayOmit || (await mayHaveExisted(connection, missing))) throw missingGroupFailure(missing)
      printStderr(`Warning: the backup leaves out group ${name}, which has not been created yet.`)
    } else if (mayOmit && unlisted.some(({ group, replicas }) => group === name && replicas.length === 0))
      printStderr(
        `Warning: the backup leaves out group ${name}, which is on the servers. No replica that responds hosts it, and no class here belongs to it.`,
      )
    else names.push(name)
  }
  if (names.length === 0) throw copyFailure(selected.join(", "), "no replica responds")
  await checkUnblocked(connection, "snapshot", { groups: names })
  const modes = await readLiveModes(manifest, names)
  return names.map((group) => {
    const mode = modes.get(group) ?? listedModes.get(group)
    if (mode === undefined) throw copyFailure(group, "too few of its replicas describe their classes")
    return { connection, group, mode, timeoutMs }
  })
}

async function mayHaveExisted(connection: Connection, manifest: Manifest): Promise<boolean> {
  const names = manifest.replicas.map(({ name }) => name)
  const evidence = findEvidenceOfGroup({ connection, manifest, names, timeoutMs: EVIDENCE_TIMEOUT_MS })
  return (await evidence.catch(errorMessageOf)) !== undefined
}

function missingGroupFailure(manifest: Manifest): Failure {
  const { message, next } = describeMissingGroup(manifest)
  return new Failure("refused", `${message} Nothing was written.`, next)
}

export function copyFailure(group: string, problem: string): Failure {
  const message = `group ${group} cannot be backed up: ${problem}. Nothing was written.`
  return new Failure("failed", message, "check lockstep status, then run the same command again")
}
