import { SERVER_VERSION_MIN } from "@lockstep/nats"
import { Failure } from "@lockstep/operator/text"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { loadProject } from "../project/project.ts"
import { readManifest } from "../manifest/read.ts"
import { print } from "../subcommand.ts"
import { type Account, accountConfigOf, SETTINGS, SETTINGS_EXPORT } from "./account.ts"
import { accountOf } from "./permissions.ts"

interface PermissionsFlags {
  readonly format: "text" | "conf" | "json"
  readonly systemAccount: string
}

/** Runs `lockstep permissions`. */
export async function runPermissionsCommand(
  flags: PermissionsFlags & { readonly manifest: string },
): Promise<void> {
  const { manifest } = await loadProject(readManifest(flags.manifest))
  print(formatPermissions(manifest, flags))
}

/** Returns what a cluster's administrator must grant. Throws a `Failure` if a public key is missing. */
export function formatPermissions(manifest: Manifest, { format, systemAccount }: PermissionsFlags): string {
  const account = accountOf(manifest)
  switch (format) {
    case "json":
      return JSON.stringify(account, undefined, 2)
    case "conf":
      return configFragmentOf(account, systemAccount)
    case "text":
      return [requirementsOf(manifest, account), ...account.users.map(describeUser)].join("\n\n")
  }
}

function configFragmentOf(account: Account, systemAccount: string): string {
  if (account.login === "creds")
    throw new Failure(
      "usage",
      "with login: creds, users and their permissions are in JWTs, not in the servers' configuration.",
      "lockstep permissions --format text, or --format json",
    )
  const config = JSON.stringify(accountConfigOf(account, systemAccount), undefined, 2)
  return [
    "# Include this in the accounts block of every server, and reload the servers twice:",
    "# nats-server activates the imports of a new account only at the second reload.",
    ...(account.importsSettings
      ? ["# The system account must have this export:", `#   ${JSON.stringify(SETTINGS_EXPORT)}`]
      : []),
    ...(account.login === "password" ? ["# Define or replace each $PASSWORD_ variable."] : []),
    ...(account.login === "certificate" ? ["# The servers need tls { verify_and_map: true }."] : []),
    // nats-server expands only a variable without quotes
    `"${account.account}": ${config.replaceAll(/"password": "(\$\w+)"/g, '"password": $1')}`,
  ].join("\n")
}

function requirementsOf(manifest: Manifest, { account, login, importsSettings, users }: Account): string {
  const { log, existingCluster } = manifest
  const logs = groupNamesOf(manifest).reduce(
    (sum, name) => sum + manifestOfGroup(manifest, name).partitions,
    0,
  )
  const syncs =
    existingCluster?.accept.includes("sync-interval") === true ? "" : ", with sync_interval: always"
  const domain = existingCluster?.domain === undefined ? "" : ` in domain ${existingCluster.domain}`
  const jwtBytes =
    Math.max(...users.map((user) => JSON.stringify(user).length)) * JWT_GROWTH + JWT_BYTES_FIXED
  const lines = [
    `nats-server ${SERVER_VERSION_MIN} or newer${syncs}`,
    `JetStream${domain}, with file storage for up to ${logs} ${logs === 1 ? "log" : "logs"} of ${Math.ceil(log.maxBytes / 1024 ** 2)} MiB, replicas: ${log.copies}`,
    "no other Lockstep project in the same account",
    importsSettings &&
      `the system account's service ${SETTINGS.served} (response type: stream), imported as ${SETTINGS.asked}`,
    login === "creds" &&
      jwtBytes > CONNECT_LINE_BYTES &&
      `max_connect_line of at least ${Math.ceil(jwtBytes / 1024)}KB, because a login carries the whole JWT`,
    `the users below, who log in with ${LOGINS[login]}`,
  ]
  return [`Account ${account} needs:`, ...lines.flatMap((line) => (line ? `  - ${line}` : []))].join("\n")
}

const LOGINS = {
  key: "nkeys",
  creds: ".creds files",
  password: "passwords",
  certificate: "client certificates (verify_and_map)",
}
/** The default of nats-server's `max_connect_line`, if its users have JWTs. */
const CONNECT_LINE_BYTES = 64 * 1024
/** An upper estimate of a login line: base64 and escapes enlarge the permissions, and the rest is constant. */
const JWT_GROWTH = 1.4
const JWT_BYTES_FIXED = 1200

function describeUser({ holder, user, nkeys, publish, subscribe }: Account["users"][number]): string {
  return [
    `User ${user} (${holder})`,
    ...nkeys.map((nkey) => `  nkey ${nkey}`),
    "  may publish to:",
    ...publish.map((subject) => `    ${subject}`),
    "  may subscribe to:",
    ...subscribe.map((subject) => `    ${subject}`),
  ].join("\n")
}
