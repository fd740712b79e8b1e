import { inboxOf } from "@lockstep/nats"
import { type Holder, keyFile, type Manifest } from "../manifest/manifest.ts"
import { refuse } from "../manifest/read.ts"
import { missing } from "./files.ts"
import { publicKeysOf } from "./nkeys.ts"

/** Subjects. All others are forbidden, but for the holder's own inbox. */
interface Permissions {
  readonly publish: ReadonlyArray<string>
  readonly subscribe: ReadonlyArray<string>
}

/** Under this name the operator fetches checkpoints. */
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

/** For a server's configuration: public keys only. Throws a Failure where one is not there. */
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

/** Everybody who may connect. */
export function permissionsOf({
  group,
  replicas,
  callers,
  placeOf,
}: Manifest): ReadonlyMap<Holder, Permissions> {
  const gate = replicas.findIndex(({ name }) => name === GATE)
  if (gate >= 0) refuse([`${placeOf("replicas", gate, "name")}: the name ${GATE} is kept for upgrades`])
  return new Map<Holder, Permissions>([
    ["operator", ofOperator(group)],
    ...replicas.map(({ name }) => [`replica-${name}`, ofReplica(group, name)] as const),
    ...callers.map((name) => [`caller-${name}`, ofCaller(group, name)] as const),
  ])
}

/** It neither calls nor votes. */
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
      // for the gate, and for dissents: whoever reads the log and its checkpoints could compute them anyway
      `vote.${group}.>`,
      `answer.${group}.>`,
    ],
  }
}

/** It publishes under its own name only: that authenticates its votes. */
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

/** In a signed group the subject of a vote names the caller, so each hears its own answers only. */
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
