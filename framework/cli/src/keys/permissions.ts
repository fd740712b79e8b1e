import { inboxPrefixOf } from "@lockstep/nats"
import { type KeyHolder, keyFilePathOf, type Manifest } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { missingKeyFailure } from "./files.ts"
import { publicKeysOf } from "./nkeys.ts"

/** The NATS subjects that a user may use. All others are denied, except the user's own inbox. */
interface Permissions {
  readonly publish: ReadonlyArray<string>
  readonly subscribe: ReadonlyArray<string>
}

/**
 * The reserved replica name that `lockstep upgrade` uses to fetch checkpoints from the real replicas, when it
 * tests the new build before restarting them.
 */
const GATE_NAME = "gate"
const SETTINGS = { asked: "lockstep.settings", served: "$SYS.REQ.SERVER.PING.JSZ" }
const DESCRIBE = ["$JS.API.STREAM.INFO.*", "$JS.API.STREAM.NAMES"]
const READ = [
  ...DESCRIBE,
  "$JS.API.CONSUMER.CREATE.*.*",
  "$JS.API.CONSUMER.DELETE.*.*",
  "$JS.FC.>",
  SETTINGS.asked,
]

/**
 * Returns the accounts section of a NATS server's configuration, which contains only public keys. Throws a
 * `Failure` if a public key is missing.
 */
export function natsAccountsOf(manifest: Manifest): {
  readonly accounts: Readonly<Record<string, object>>
  readonly system_account: string
} {
  const users = [...natsPermissionsOf(manifest)].flatMap(([holder, { publish, subscribe }]) => {
    const nkeys = publicKeysOf(manifest, holder)
    if (nkeys.length === 0) throw missingKeyFailure(keyFilePathOf(manifest, holder, "pub"))
    const permissions = {
      publish: { allow: publish },
      subscribe: { allow: [...subscribe, `${inboxPrefixOf(holder)}.>`] },
    }
    return nkeys.map((nkey) => ({ nkey, permissions }))
  })
  const imports = [{ service: { account: "SYS", subject: SETTINGS.served }, to: SETTINGS.asked }]
  return {
    accounts: {
      SYS: { exports: [{ service: SETTINGS.served, response_type: "stream" }] },
      LOCKSTEP: { jetstream: "enabled", imports, users },
    },
    system_account: "SYS",
  }
}

/**
 * Returns the NATS permissions of every user that may connect: the operator, the replicas and the callers.
 */
export function natsPermissionsOf({
  group,
  replicas,
  callers,
  placeOf,
}: Manifest): ReadonlyMap<KeyHolder, Permissions> {
  const gate = replicas.findIndex(({ name }) => name === GATE_NAME)
  if (gate >= 0)
    throwIfManifestErrors([
      `${placeOf("replicas", gate, "name")}: the replica name "${GATE_NAME}" is reserved for lockstep upgrade`,
    ])
  return new Map<KeyHolder, Permissions>([
    ["operator", operatorPermissions(group)],
    ...replicas.map(({ name }) => [`replica-${name}`, replicaPermissions(group, name)] as const),
    ...callers.map((name) => [`caller-${name}`, callerPermissions(group, name)] as const),
  ])
}

/**
 * Returns the NATS permissions of the operator, who may administer the group but can neither call actors nor
 * vote.
 */
function operatorPermissions(group: string): Permissions {
  return {
    publish: [
      `cmd.${group}.*.operator`,
      `operator.${group}.*`,
      `status.${group}`,
      `transfer.${group}.*.*.${GATE_NAME}`,
      ...["CREATE", "UPDATE", "PURGE", "MSG.GET"].map((verb) => `$JS.API.STREAM.${verb}.*`),
      ...READ,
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
 * name, so it cannot forge another replica's votes.
 */
function replicaPermissions(group: string, name: string): Permissions {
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
      ...READ,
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
    ],
  }
}

/**
 * Returns the NATS permissions of one caller (a client application). If the group authenticates callers,
 * replies go to subjects that contain the caller's name, so each caller can read only its own results.
 */
function callerPermissions(group: string, name: string): Permissions {
  return {
    publish: [
      `cmd.${group}.*.client.*`,
      `ask.${group}`,
      `ask.${group}.*.*`,
      `dissent.${group}.*`,
      ...DESCRIBE,
    ],
    subscribe: [`vote.${group}.*.*`, `answer.${group}.*.${name}.*`],
  }
}
