import type { Connection } from "@lockstep/nats"
import { pollServers } from "@lockstep/operator/readers"
import { until } from "@lockstep/runtime"
import { managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"

/** A server that counts in JetStream's metadata quorum. */
export interface ClusterMember {
  /** Undefined if the leader has not seen this server since its own start. */
  readonly name: string | undefined
  readonly peer: string
  readonly isOnline: boolean
}

/** The differences between the cluster's members and the manifest's servers. */
export interface MemberDifference {
  readonly unlisted: ReadonlyArray<ClusterMember>
  /** The manifest's servers that are not members. */
  readonly missing: ReadonlyArray<string>
  /** The manifest's servers that are not members, or not online. */
  readonly absent: ReadonlyArray<string>
}

export const NO_LEADER = "the cluster of servers has no metadata leader"
/** The time to wait for a metadata leader. It is longer than an election. */
const LEADER_TIMEOUT_MS = 10_000
/** A follower answers its leader's heartbeat every second. */
const CONTACT_NS_MAX = 3e9

/** Asks the metadata leader, and returns undefined if there is none. Somebody else's cluster never differs. */
export async function readMemberDifference(
  connection: Connection,
  manifest: Manifest,
): Promise<MemberDifference | undefined> {
  if (!managesServers(manifest) || connection.nats.info?.cluster === undefined) return compareMembers([], [])
  let members: ReadonlyArray<ClusterMember> | undefined
  using _ = pollServers(connection, "settings", ({ server, data: { meta_cluster: meta } }) => {
    if (meta?.leader !== server.name) return
    const followers = meta.replicas.map(({ name, peer, offline, active }) => ({
      name: name.includes(" ") ? undefined : name, // a sentence stands in for an unknown name
      peer,
      isOnline: !offline && active < CONTACT_NS_MAX,
    }))
    members = [{ name: server.name, peer: meta.peer, isOnline: true }, ...followers]
  })
  await until(() => members !== undefined, { timeoutMs: LEADER_TIMEOUT_MS })
  return (
    members &&
    compareMembers(
      manifest.log.servers.map(({ name }) => name),
      members,
    )
  )
}

/** A nameless member may be any listed server that has not been found, so it is unlisted only if all have been. */
export function compareMembers(
  listed: ReadonlyArray<string>,
  members: ReadonlyArray<ClusterMember>,
): MemberDifference {
  const unfound = listed.filter((name) => !members.some((one) => one.name === name))
  return {
    unlisted: members.filter(({ name }) =>
      name === undefined ? unfound.length === 0 : !listed.includes(name),
    ),
    missing: members.some(({ name }) => name === undefined) ? [] : unfound,
    absent: listed.filter((name) => !members.some((one) => one.name === name && one.isOnline)),
  }
}

export function describeMember({ name, peer }: ClusterMember): string {
  return name === undefined ? `the server with peer id ${peer}` : `server ${name}`
}
