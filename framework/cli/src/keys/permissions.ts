import { Partition, GroupName } from "@lockstep/core"
import { inboxPrefixOf, streamName } from "@lockstep/nats"
import { managesServers } from "../manifest/existing-cluster.ts"
import { linkedGroupsOf } from "../manifest/links.ts"
import {
  groupNamesOf,
  hasPlacedGroup,
  type KeyHolder,
  keyFilePathOf,
  type Manifest,
  manifestOfGroup,
} from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { firstWorkersOf } from "../manifest/workers.ts"
import { type Account, accountConfigOf, OWN_ACCOUNT, SETTINGS, SETTINGS_EXPORT } from "./account.ts"
import { missingKeyFailure } from "./files.ts"
import { readGuestAccounts } from "./guests.ts"
import { keyListMetadataOf } from "./key-list.ts"
import { userNameOf } from "./login.ts"
import { publicKeysOf } from "./nkeys.ts"
import { systemUsersOf } from "./system-user.ts"

/** The NATS subjects that a user may use. All others are denied. */
export interface Permissions {
  readonly publish: ReadonlyArray<string>
  readonly subscribe: ReadonlyArray<string>
}

/** The name of the temporary extra voter that `lockstep upgrade` runs. */
export const SURGE_NAME = "surge"
export const SURGE_HOLDER = `replica-${SURGE_NAME}` as const

/**
 * The reserved replica name that `lockstep upgrade` uses to fetch checkpoints from the real replicas, when it
 * tests the new build before restarting them.
 */
const GATE_NAME = "gate"
const SYSTEM_ACCOUNT = "SYS"
const API = "$JS.API."
/** Followed by a stream's name, the subject that changes the stream's leader. */
export const STEP_DOWN_API = `${API}STREAM.LEADER.STEPDOWN`
/** Not limited to the project's logs, so that a process can find out that a group does not exist. */
const DESCRIBE = [`${API}STREAM.INFO.*`, `${API}STREAM.NAMES`]

/**
 * Returns the accounts section of a NATS server's configuration, which contains only public keys. Throws a
 * `Failure` if a public key is missing or a guest's file is unusable.
 */
export function natsAccountsOf(manifest: Manifest): {
  readonly accounts: Readonly<Record<string, object>>
  readonly system_account: string
  readonly server_metadata: Readonly<Record<string, string>>
} {
  const own = accountOf(manifest)
  const guests = readGuestAccounts(manifest, {
    accounts: [SYSTEM_ACCOUNT, own.account],
    nkeys: own.users.flatMap(({ nkeys }) => nkeys),
  })
  const accounts = [own, ...guests].map((one) => [one.account, accountConfigOf(one, SYSTEM_ACCOUNT)])
  const holders = [...natsPermissionsOf(manifest).keys()]
  return {
    accounts: {
      [SYSTEM_ACCOUNT]: { exports: [SETTINGS_EXPORT], users: systemUsersOf(manifest) },
      ...Object.fromEntries(accounts),
    },
    system_account: SYSTEM_ACCOUNT,
    server_metadata: keyListMetadataOf(holders.map((holder) => [holder, publicKeysOf(manifest, holder)])),
  }
}

/** Returns the project's NATS account. Throws a `Failure` if a public key is missing. */
export function accountOf(manifest: Manifest): Account {
  const { group, existingCluster } = manifest
  const login = existingCluster?.login ?? "key"
  const users = [...natsPermissionsOf(manifest)].map(([holder, { publish, subscribe }]) => {
    const nkeys = publicKeysOf(manifest, holder)
    if (nkeys.length === 0) throw missingKeyFailure(keyFilePathOf(manifest, holder, "pub"))
    return {
      holder,
      user: userNameOf(manifest, holder),
      nkeys: login === "key" ? nkeys : [],
      publish,
      subscribe,
    }
  })
  return {
    format: 1,
    account: existingCluster === undefined ? OWN_ACCOUNT : (existingCluster.account ?? `LOCKSTEP_${group}`),
    login,
    importsSettings: existingCluster?.accept.includes("unverified-sync-interval") !== true,
    users,
  }
}

/** Returns the holders that the manifest names: the operator, the replicas and the callers. */
export function listedHoldersOf({ replicas, callers, placeOf }: Manifest): ReadonlyArray<KeyHolder> {
  const gate = firstWorkersOf({ replicas }).findIndex(({ name }) => name === GATE_NAME)
  if (gate >= 0)
    throwIfManifestErrors([
      `${placeOf("replicas", gate, "name")}: the replica name "${GATE_NAME}" is reserved for lockstep upgrade`,
    ])
  return [
    "operator",
    ...replicas.map(({ name }) => `replica-${name}` as const),
    ...callers.map((name) => `caller-${name}` as const),
  ]
}

/** Whether the name `surge` is free for `lockstep upgrade`. An older manifest may give it to a replica. */
export function isSurgeNameFree({ replicas }: Manifest): boolean {
  return replicas.every(({ name }) => name.toLowerCase() !== SURGE_NAME)
}

/** Whether `lockstep keys` has generated a key for the extra voter of `lockstep upgrade`. */
export function hasSurgeKey(manifest: Manifest): boolean {
  return isSurgeNameFree(manifest) && publicKeysOf(manifest, SURGE_HOLDER).length > 0
}

/**
 * Returns the NATS permissions of every user that may connect, in all of the manifest's groups. A replica
 * gets those of the groups that list it.
 */
export function natsPermissionsOf(manifest: Manifest): ReadonlyMap<KeyHolder, Permissions> {
  const groups = groupNamesOf(manifest).map((name) => manifestOfGroup(manifest, name))
  const surge = hasSurgeKey(manifest) ? [SURGE_HOLDER] : []
  const readersOfAll = new Set(readersOfAllStreams(manifest, groups))
  const readableStreamsOf = (group: Manifest, holder: KeyHolder): ReadonlyArray<string> =>
    readersOfAll.has(holder) ? ["*"] : streamsOf(group)
  const permissionsIn = (group: Manifest, holder: KeyHolder): ReadonlyArray<Permissions> => {
    const name = holder.slice(holder.indexOf("-") + 1)
    if (holder === "operator")
      return [operatorPermissions(group), readPermissions(readableStreamsOf(group, holder))]
    if (holder.startsWith("caller-")) return [callerPermissions(group, name)]
    const isMember = surge.some((one) => one === holder) || group.replicas.some((one) => one.name === name)
    return isMember
      ? [replicaPermissions(group, name), readPermissions(readableStreamsOf(group, holder))]
      : []
  }
  return new Map(
    [...listedHoldersOf(manifest), ...surge].map((holder) => {
      const parts = groups.flatMap((group) => permissionsIn(group, holder))
      const publish = [...parts.flatMap((part) => part.publish), ...DESCRIBE]
      const subscribe = [...parts.flatMap((part) => part.subscribe), `${inboxPrefixOf(holder)}.>`]
      return [holder, { publish: withDomain(manifest, [...new Set(publish)]), subscribe }]
    }),
  )
}

/**
 * Returns the holders that read the logs through a wildcard, because a list for each worker of a placed group would
 * take megabytes. The wildcard gives no host a further log: the account must be the project's own, and the host must
 * belong to every group.
 */
function readersOfAllStreams(manifest: Manifest, groups: ReadonlyArray<Manifest>): ReadonlyArray<KeyHolder> {
  if (manifest.existingCluster?.account !== undefined || !hasPlacedGroup(manifest)) return []
  const members = groups.map(({ replicas }) => new Set(replicas.map(({ name }) => name)))
  const inAll = manifest.replicas.filter(({ name, firstWorker = name }) =>
    members.every((names) => names.has(firstWorker)),
  )
  return [
    "operator",
    ...(isSurgeNameFree(manifest) ? [SURGE_HOLDER] : []),
    ...inAll.map(({ name }) => `replica-${name}` as const),
  ]
}

/**
 * Adds the JetStream domain's form of each API subject. A server of that domain removes the domain before it
 * checks permissions, and any other server does not, so users need both forms.
 */
function withDomain({ existingCluster }: Manifest, subjects: ReadonlyArray<string>): ReadonlyArray<string> {
  const domain = existingCluster?.domain
  if (domain === undefined) return subjects
  return subjects.flatMap((subject) =>
    subject.startsWith(API) ? [subject, `$JS.${domain}.API.${subject.slice(API.length)}`] : subject,
  )
}

/**
 * Returns the names of the group's logs, and of the stream that a restore creates. A wildcard cannot match a
 * part of a name, so each is listed.
 */
function streamsOf({ group, partitions }: Manifest): ReadonlyArray<string> {
  const logs = Array.from({ length: partitions }, (_, index) =>
    streamName(GroupName(group), Partition(index)),
  )
  return [...logs, `SEED_${group}`]
}

/** Returns the permissions for reading these streams and the servers' settings. */
function readPermissions(streams: ReadonlyArray<string>): Permissions {
  const consumers = streams.flatMap((stream) =>
    ["CREATE", "DELETE"].map((verb) => `${API}CONSUMER.${verb}.${stream}.*`),
  )
  // The tokens of a flow control subject depend on the server's version, flags and domain.
  return { publish: [...consumers, "$JS.FC.>", SETTINGS.asked], subscribe: [] }
}

/**
 * Returns the NATS permissions of the operator, who may administer the group but cannot vote. It sends
 * imports and edits as a caller does. The replicas refuse its calls of the classes' methods.
 */
function operatorPermissions(manifest: Manifest): Permissions {
  const { group } = manifest
  return {
    publish: [
      `cmd.${group}.*.operator`,
      `operator.${group}.*`,
      `status.${group}`,
      `transfer.${group}.*.*.${GATE_NAME}`,
      ...callerPermissions(manifest, "").publish,
      ...streamsOf(manifest).flatMap((stream) =>
        ["CREATE", "UPDATE", "PURGE", "DELETE", "MSG.GET"].map((verb) => `${API}STREAM.${verb}.${stream}`),
      ),
      ...(managesServers(manifest) ? [`${STEP_DOWN_API}.*`] : []),
      `${API}INFO`, // the account's limits
    ],
    subscribe: [
      `peer.${group}.*.*`,
      `reign.${group}.*.*`,
      `status.${group}.*`,
      `transfer.${group}.*.${GATE_NAME}.*`,
      // for the upgrade gate and for showing dissents; the operator could compute the votes from the log and
      // checkpoints anyway
      `vote.${group}.>`,
      `answer.${group}.>`,
    ],
  }
}

/**
 * Returns the NATS permissions of one replica. A replica may publish only to subjects that contain its own
 * name, so it cannot forge another replica's votes or messages.
 */
function replicaPermissions(manifest: Manifest, name: string): Permissions {
  const { group } = manifest
  return {
    publish: [
      `vote.${group}.${name}.*`,
      `answer.${group}.${name}.*.*`,
      `peer.${group}.*.${name}`,
      `peer.${group}.*.${name}.*`,
      `reign.${group}.*.${name}`,
      `cmd.${group}.*.replica.${name}`,
      `transfer.${group}.*.*.${name}`,
      `status.${group}.${name}`,
      ...[group, ...linkedGroupsOf(manifest, group)].map((to) => `channel.${to}.*.${group}.*.${name}`),
    ],
    subscribe: [
      `ask.${group}`,
      `ask.${group}.*.${name}`,
      `peer.${group}.*.*`,
      `peer.${group}.*.*.${name}`,
      `operator.${group}.*`,
      `dissent.${group}.*`,
      `transfer.${group}.*.${name}.*`,
      `status.${group}`,
      `channel.${group}.*.*.*.*`,
    ],
  }
}

/**
 * Returns the NATS permissions of one caller (a client application). If the group authenticates callers,
 * replies go to subjects that contain the caller's name, so each caller can read only its own results.
 */
function callerPermissions({ group }: Manifest, name: string): Permissions {
  return {
    publish: [`cmd.${group}.*.client.*`, `ask.${group}`, `ask.${group}.*.*`, `dissent.${group}.*`],
    subscribe: [`vote.${group}.*.*`, `answer.${group}.*.${name}.*`],
  }
}
