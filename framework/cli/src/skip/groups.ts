import { type Connection, openConnection } from "@lockstep/nats"
import { collectGroupStatus, type GroupStatusSnapshot } from "@lockstep/operator/readers"
import { modeFromRules, type ReplicationMode } from "@lockstep/replication"
import { type Address, announceTarget, resolveAddress } from "../deployment/address.ts"
import { Deployment } from "../deployment/deployment.ts"
import { findUnlistedLiveGroups, readLiveModes } from "../deployment/live-groups.ts"
import { checkDescribed, withProject } from "../deployment/running-project.ts"

/** A group of a deployment or of `lockstep dev`, with the operator's connection to it. */
export interface ReachedGroup {
  readonly connection: Connection
  readonly group: string
  readonly mode: ReplicationMode
  survey(): Promise<GroupStatusSnapshot>
}

/** The groups of a project. They share one connection, which disposal closes. */
type ReachedGroups = ReadonlyArray<ReachedGroup> & AsyncDisposable

/** Connects to the project that the flags select, as `resolveAddress` does. Rejects with a `Failure`. */
export async function reachGroups(flags: {
  readonly manifest: string | undefined
  readonly servers: string | undefined
  readonly timeoutMs: number
}): Promise<ReachedGroups> {
  const address = resolveAddress({ manifest: flags.manifest, servers: flags.servers }, "writer")
  announceTarget(address)
  if (address.manifest === undefined) return reachUnlisted(address)
  const project = await Deployment.readProject(flags.manifest ?? "lockstep.yaml")
  const all = await Deployment.openAll(project, flags.timeoutMs)
  const { connection } = all[0] as Deployment // a project has a class
  const groups = all.map((deployment) => {
    const { manifest, classes } = deployment
    return {
      connection,
      group: manifest.group,
      mode: classes.mode,
      survey: () => deployment.surveyExisting(),
    }
  })
  const unlisted = await findUnlistedLiveGroups(
    connection,
    project.manifest,
    groups.map(({ group }) => group),
  )
  for (const [group, mode] of await readLiveModes(project.manifest, unlisted))
    groups.push({ connection, group, mode, survey: () => collectGroupStatus(connection, { group }) })
  return Object.assign(groups, { [Symbol.asyncDispose]: () => all[Symbol.asyncDispose]() })
}

/** Without a manifest, only the replicas know the modes of their classes. */
async function reachUnlisted(address: Address): Promise<ReachedGroups> {
  const classes = await withProject(address, async (client) => {
    checkDescribed(client)
    return client.api.classes
  })
  const connection = await openConnection({ ...address.options, name: "lockstep-operator" })
  const groups = [...new Set(classes.map(({ group }) => group))].toSorted().flatMap((group) => {
    const modes = classes.flatMap((one) => (one.group === group ? (modeFromRules(one.mode) ?? []) : []))
    const [mode] = modes.toSorted((a, b) => b.quorum - a.quorum)
    return mode === undefined
      ? []
      : [{ connection, group, mode, survey: () => collectGroupStatus(connection, { group }) }]
  })
  return Object.assign(groups, { [Symbol.asyncDispose]: () => connection.close() })
}
