import { inboxOf } from "@lockstep/nats"
import { type Holder, keyFile, type Manifest } from "../manifest/manifest.ts"
import { refuse } from "../manifest/read.ts"
import { missing } from "./files.ts"
import { publicKeysOf } from "./nkeys.ts"

/** The NATS subjects that a user may use. All others are denied, except the user's own inbox. */
interface Permissions {
  readonly publish: ReadonlyArray<string>
  readonly subscribe: ReadonlyArray<string>
}

/** Replica name under which the operator fetches checkpoints during an upgrade. */
const GATE = "gate"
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
export function accountsOf(manifest: Manifest): {
  readonly accounts: Readonly<Record<string, object>>
  readonly system_account: string
} {
  const users = [...permissionsOf(manifest)].flatMap(([holder, { publish, subscribe }]) => {
    const nkeys = publicKeysOf(manifest, holder)
    if (nkeys.length === 0) throw missing(keyFile(manifest, holder, "pub"))
    const permissions = {
      publish: { allow: publish },
      subscribe: { allow: [...subscribe, `${inboxOf(holder)}.>`] },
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
export function permissionsOf({
  group,
  replicas,
  callers,
  placeOf,
}: Manifest): ReadonlyMap<Holder, Permissions> {
  const gate = replicas.findIndex(({ name }) => name === GATE)
  if (gate >= 0)
    refuse([
      `${placeOf("replicas", gate, "name")}: the replica name "${GATE}" is reserved for lockstep upgrade`,
    ])
  return new Map<Holder, Permissions>([
    ["operator", ofOperator(group)],
    ...replicas.map(({ name }) => [`replica-${name}`, ofReplica(group, name)] as const),
    ...callers.map((name) => [`caller-${name}`, ofCaller(group, name)] as const),
  ])
}

/** The operator can neither call actors nor vote. */
function ofOperator(group: string): Permissions {
  return {
    publish: [
      `cmd.${group}.*.operator`,
      `operator.${group}.*`,
      `status.${group}`,
      `transfer.${group}.*.*.${GATE}`,
      ...["CREATE", "UPDATE", "PURGE", "MSG.GET"].map((verb) => `$JS.API.STREAM.${verb}.*`),
      ...READ,
    ],
    subscribe: [
      `peer.${group}.*.*`,
      `reign.${group}.*.*`,
      `status.${group}.*`,
      `transfer.${group}.*.${GATE}.*`,
      // for the upgrade gate and for showing dissents; the operator could compute the votes from the log and
      // checkpoints anyway
      `vote.${group}.>`,
      `answer.${group}.>`,
    ],
  }
}

/** A replica can publish only under its own name, which authenticates its votes. */
function ofReplica(group: string, name: string): Permissions {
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
 * In a signed group the subject of a vote includes the caller's name, so each caller receives only its own
 * results.
 */
function ofCaller(group: string, name: string): Permissions {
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
