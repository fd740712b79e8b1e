import { join, relative, resolve } from "node:path"
import { Failure } from "../failure.ts"
import { serverConfig } from "../keys/server-config.ts"
import type { Manifest, ManifestReplica, ManifestServer } from "../manifest/manifest.ts"
import {
  CA_FILE_NAME,
  caCertificateFiles,
  serverCertificateFiles,
  renderKeyFileCopy,
  operatorFiles,
  tlsPaths,
} from "./credentials.ts"
import {
  type RenderedFile,
  placeFilesInFolder,
  GENERATED_NOTICE,
  type RenderPaths,
  type RenderResult,
} from "./files.ts"
import {
  CLI_ENTRY_POINT_PATH,
  gracePeriodSeconds,
  REPLICA_ENTRY_POINT_PATH,
  replicaEnvironment,
} from "./replica.ts"

/** One system user per role, so that a replica can access neither the log's files nor another role's key. */
const USERS = { server: "lockstep-server", replica: "lockstep-replica", operator: "lockstep-operator" }
const SYSUSERS = {
  path: "users.conf",
  text: [GENERATED_NOTICE, ...Object.values(USERS).map((user) => `u ${user} -`), ""].join("\n"),
}
/**
 * Name of the output folder for the operator's files. The underscore prevents a collision with the per-host
 * folders, because host names cannot contain one.
 */
const OPERATOR_FOLDER = "_operator"

/** Renders one folder per host, with that host's systemd units, server configurations and keys. */
export function render(manifest: Manifest, { out, root }: RenderPaths): RenderResult {
  const { log, replicas } = manifest
  const outOnHost = resolve(root, relative(manifest.folder, out))
  if (/\p{Cc}|[\\ ]$/u.test(root) || /\p{Cc}/u.test(outOnHost))
    throw new Failure(
      "usage",
      `the path ${JSON.stringify(outOnHost)} cannot be used in a systemd unit. Nothing was changed.`,
      "use --root or --out to choose a path that has no control characters and does not end in a space or a backslash",
    )
  const hosts = new Set([...log.servers, ...replicas].map(({ host }) => host))
  const files = [...hosts].flatMap((host) => {
    const places = { root, out: join(outOnHost, host) }
    const isHere = (one: ManifestServer | ManifestReplica): boolean => one.host === host
    return placeFilesInFolder(host, [
      ...log.servers.filter(isHere).flatMap((server) => serverFiles(manifest, server, places)),
      ...replicas.filter(isHere).flatMap((replica) => replicaFiles(manifest, replica, places)),
      ...caCertificateFiles(manifest),
      SYSUSERS,
    ])
  })
  const next = `Each host needs node, nats-server, a copy of the built project in ${root} (omit the keys folder), and the folder rendered for that host in ${outOnHost}.
${OPERATOR_FOLDER} holds the service that deletes old log entries: install that service on one host that you trust with the operator's key.
Next, run as root in each rendered folder: systemd-sysusers "$PWD/users.conf" && systemctl enable --now "$PWD"/*.service
Then, on this machine: lockstep apply`
  const truncation = truncationFiles(manifest, { root, out: join(outOnHost, OPERATOR_FOLDER) })
  return { files: [...files, ...placeFilesInFolder(OPERATOR_FOLDER, truncation)], next }
}

function truncationFiles(manifest: Manifest, { out, root }: RenderPaths): ReadonlyArray<RenderedFile> {
  return [
    unit(manifest, { name: "truncation", user: USERS.operator }, [
      `WorkingDirectory=${root.replaceAll("%", "%%")}`,
      `ExecStartPre=${chownCommand(USERS.operator, join(out, "operator.key"))}`,
      `ExecStart=${command("node", CLI_ENTRY_POINT_PATH, "truncate", "--manifest", join(out, "lockstep.yaml"))}`,
    ]),
    ...operatorFiles(manifest, resolve(root, manifest.actors)),
    ...caCertificateFiles(manifest),
    SYSUSERS,
  ]
}

function serverFiles(
  manifest: Manifest,
  server: ManifestServer,
  { out, root }: RenderPaths,
): ReadonlyArray<RenderedFile> {
  const name = `server-${server.name}`
  const paths = { store: resolve(root, manifest.data, manifest.group, name), ...tlsPaths(server, out) }
  const ownKey = manifest.tls === undefined ? [] : [chownCommand(USERS.server, paths.key)]
  return [
    unit(manifest, { name, user: USERS.server, data: paths.store }, [
      ...ownKey.map((line) => `ExecStartPre=${line}`),
      `ExecStart=${command("nats-server", "-c", join(out, `${name}.conf`))}`,
      ...[...ownKey, "/bin/kill -HUP $MAINPID"].map((line) => `ExecReload=${line}`),
      "TimeoutStopSec=60",
      "LimitNOFILE=65536",
    ]),
    { path: `${name}.conf`, text: serverConfig(manifest, server, paths) },
    ...serverCertificateFiles(manifest, server),
  ]
}

function replicaFiles(
  manifest: Manifest,
  replica: ManifestReplica,
  { out, root }: RenderPaths,
): ReadonlyArray<RenderedFile> {
  const name = `replica-${replica.name}` as const
  const [data, key] = [resolve(root, manifest.data, manifest.group, name), join(out, `${name}.key`)]
  const environment = {
    ...replicaEnvironment(manifest, {
      name: replica.name,
      module: manifest.actors,
      data,
      key,
      ca: join(out, CA_FILE_NAME),
    }),
    LOCKSTEP_HEALTH_PORT: String(replica.healthPort ?? 0),
  }
  return [
    unit(manifest, { name, user: USERS.replica, data }, [
      `WorkingDirectory=${root.replaceAll("%", "%%")}`,
      ...Object.entries(environment).map((pair) => `Environment=${quoteWord(pair.join("="))}`),
      `ExecStartPre=${chownCommand(USERS.replica, key)}`,
      `ExecStart=${command("node", REPLICA_ENTRY_POINT_PATH)}`,
      `TimeoutStopSec=${gracePeriodSeconds(manifest)}`,
    ]),
    renderKeyFileCopy(manifest, name),
  ]
}

/**
 * Renders a systemd unit. systemd restarts the unit's process after every exit, without a rate limit. Units
 * can therefore be started in any order, even before the group exists. A replica that halts on a fatal error
 * does not exit, so systemd does not restart that replica.
 */
function unit(
  { group }: Manifest,
  { name, user, data }: { readonly name: string; readonly user: string; readonly data?: string },
  lines: ReadonlyArray<string>,
): RenderedFile {
  const folder =
    data === undefined
      ? []
      : [
          `ExecStartPre=+${command("install", "-d", "-m", "0700", "-o", user, data)}`,
          `ReadWritePaths=${quoteWord(`-${data}`)}`,
        ]
  const text = `${GENERATED_NOTICE}
[Unit]
Description=Lockstep group ${group}, ${name}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
User=${user}
${[...folder, ...lines].join("\n")}
Restart=always
RestartSec=2
UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=
PrivateDevices=yes
ProtectSystem=strict
ReadWritePaths=/tmp

[Install]
WantedBy=multi-user.target
`
  return { path: `lockstep-${group}-${name}.service`, text }
}

/**
 * Returns a systemd command line that makes `user` the owner of `file`. The `+` prefix makes systemd run the
 * command as root.
 */
function chownCommand(user: string, file: string): string {
  return `+${command("chown", "-h", user, file)}`
}

/**
 * Builds a command line for a systemd `Exec…=` setting. Escapes `$`, which systemd would otherwise expand as
 * a variable in these settings.
 */
function command(...words: ReadonlyArray<string>): string {
  return ["/usr/bin/env", ...words].map((text) => quoteWord(text.replaceAll("$", "$$$$"))).join(" ")
}

/** Quotes a word according to systemd.syntax(7), and escapes `%` specifiers. */
function quoteWord(text: string): string {
  return /^[\w/.,:=-]+$/.test(text)
    ? text
    : `"${text.replaceAll(/["\\]/g, String.raw`\$&`).replaceAll("%", "%%")}"`
}
