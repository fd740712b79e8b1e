import { basename, join, resolve } from "node:path/posix" // the hosts run Linux
import { RELEASE_PATHS } from "../bundle/release.ts"
import { isSecretFile } from "../keys/login.ts"
import { routeLoginFiles, serverConfig } from "../keys/server-config.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { type GatewayManifest, listenAddressOf } from "../manifest/gateway.ts"
import type { Manifest, ManifestReplica, ManifestServer } from "../manifest/manifest.ts"
import { backupArguments, type BackupSchedule } from "./backup-schedule.ts"
import {
  backupManifestFile,
  CA_FILE_NAME,
  caCertificateFiles,
  loginFiles,
  secretFiles,
  serverCertificateFiles,
  tlsPaths,
  truncationFiles,
} from "./credentials.ts"
import { GENERATED_NOTICE, type RenderedFile } from "./files.ts"
import { gatewayFiles, GATEWAY_SETTINGS_NAME } from "./gateway.ts"
import { classEnvironment, gracePeriodSeconds, memoryEnvironment, replicaEnvironment } from "./replica.ts"

/** One system user per role, so that a replica can access neither the log's files nor another role's key. */
export const USERS = { server: "lockstep-server", replica: "lockstep-replica", operator: "lockstep-operator" }
/** Exists only on the hosts of a project that has a gateway. */
export const GATEWAY_USER = "lockstep-gateway"

/** A systemd service, with the files that it reads. */
export interface Unit {
  /** The unit's name within its project, such as `replica-r0`. */
  readonly name: string
  readonly user: string
  /** The name of the folder that holds the files. */
  readonly folder: string
  /** The path of the unit's data folder on its host. */
  readonly data?: string | undefined
  /** Present if a timer starts the unit, which then runs until it has succeeded once. */
  readonly job?: { readonly retrySeconds: number }
  /** The unit file, then its configuration and keys. */
  readonly files: ReadonlyArray<RenderedFile>
}

/** Absolute paths on the hosts, and the release that the units run. */
export interface HostPaths {
  readonly root: string
  /** The folder that holds each host's own folder, and `releases`. */
  readonly out: string
  readonly releaseId: string
}

/** The folder for the operator's files. No host has this name, because host names have no underscore. */
const OPERATOR_FOLDER = "_operator"

export function serverUnit(manifest: Manifest, server: ManifestServer, { root, out }: HostPaths): Unit {
  const [name, folder] = [`server-${server.name}`, join(out, server.host)]
  const data = resolve(root, manifest.data, manifest.group, name)
  const config = {
    path: `${name}.conf`,
    text: serverConfig(manifest, server, { store: data, ...tlsPaths(server, folder) }),
  }
  const files = [config, ...routeLoginFiles(manifest, server), ...serverCertificateFiles(manifest, server)]
  return unit(manifest, { name, user: USERS.server, folder, data, files }, [
    `ExecStart=${command("nats-server", "-c", join(folder, config.path))}`,
    `ExecReload=${command("sh", "-c", "kill -HUP $MAINPID")}`, // a minimal system has only the shell's kill
    "TimeoutStopSec=60",
    "LimitNOFILE=65536",
  ])
}

export function replicaUnit(manifest: Manifest, replica: ManifestReplica, paths: HostPaths): Unit {
  const [name, folder] = [`replica-${replica.name}` as const, join(paths.out, replica.host)]
  const data = resolve(paths.root, manifest.data, manifest.group, name)
  const environment = {
    ...replicaEnvironment(manifest, {
      name: replica.name,
      module: releaseModuleOf(paths),
      data,
      key: join(folder, `${name}.key`),
      ca: join(folder, CA_FILE_NAME),
    }),
    ...memoryEnvironment(manifest.replicas.filter(({ host }) => host === replica.host)),
    LOCKSTEP_HEALTH_PORT: String(replica.healthPort ?? 0),
  }
  const files = [...loginFiles(manifest, name), ...secretFiles(manifest)]
  return unit(manifest, { name, user: USERS.replica, folder, data, files }, [
    ...releaseLines(paths),
    ...environmentLines(environment),
    `ExecStart=${command("node", RELEASE_PATHS.replicaProgram)}`,
    `TimeoutStopSec=${gracePeriodSeconds(manifest)}`,
    ...(manifest.memory === undefined ? [] : [`MemoryMax=${manifest.memory}`]),
  ])
}

export function truncationUnit(manifest: Manifest, paths: HostPaths): Unit {
  const [folder, module] = [join(paths.out, OPERATOR_FOLDER), releaseModuleOf(paths)]
  const files = truncationFiles(manifest, module)
  return unit(manifest, { name: "truncation", user: USERS.operator, folder, files }, [
    ...releaseLines(paths),
    ...environmentLines(classEnvironment(manifest, folder)),
    // The copy of the manifest names the newest release, which may be only staged.
    `ExecStart=${command("node", RELEASE_PATHS.cliProgram, "truncate", "--manifest", join(folder, "lockstep.yaml"), "--actors", module)}`,
  ])
}

/** Longest delay before a failed backup is repeated. */
const BACKUP_RETRY_SECONDS_MAX = 900

/** Returns the backup service and its timer. It shares the keys of the truncation service. */
export function backupUnit(manifest: Manifest, schedule: BackupSchedule, paths: HostPaths): Unit {
  const [folder, data] = [join(paths.out, OPERATOR_FOLDER), resolve(paths.root, schedule.to)]
  const settings = backupManifestFile(manifest, releaseModuleOf(paths))
  const timer = `${GENERATED_NOTICE}
[Unit]
Description=Lockstep group ${manifest.group}, backup

[Timer]
OnCalendar=${schedule.calendar}
AccuracySec=1s
Persistent=true

[Install]
WantedBy=timers.target
`
  const files = [settings, { path: `lockstep-${manifest.group}-backup.timer`, text: timer }]
  const job = { retrySeconds: Math.min(schedule.every / 1000, BACKUP_RETRY_SECONDS_MAX) }
  return unit(manifest, { name: "backup", user: USERS.operator, folder, data, files, job }, [
    ...releaseLines(paths).slice(1),
    `ExecStart=${command("node", RELEASE_PATHS.cliProgram, ...backupArguments(schedule, data), "--manifest", join(folder, settings.path))}`,
  ])
}

/**
 * Returns the gateway's unit on one host. The gateway loads no classes, so it needs no gate: the unit has no
 * release comment, and the install script therefore moves it to each new release.
 */
export function gatewayUnit(manifest: GatewayManifest, host: string, paths: HostPaths): Unit {
  const [folder, { port }] = [join(paths.out, host), manifest.gateway]
  const files = gatewayFiles(manifest, { folder, host: listenAddressOf(manifest.gateway), port })
  const lines = [
    ...releaseLines(paths).slice(1),
    "Environment=NODE_ENV=production",
    `ExecStart=${command("node", RELEASE_PATHS.cliProgram, "gateway", "--settings", join(folder, GATEWAY_SETTINGS_NAME))}`,
    `TimeoutStopSec=${gracePeriodSeconds(manifest)}`,
    "LimitNOFILE=65536",
    ...(port < 1024 ? ["AmbientCapabilities=CAP_NET_BIND_SERVICE"] : []),
  ]
  return unit(manifest, { name: "gateway", user: GATEWAY_USER, folder, files }, lines)
}

function environmentLines(variables: Record<string, string>): ReadonlyArray<string> {
  return Object.entries(variables).map((pair) => `Environment=${quoteWord(pair.join("="))}`)
}

/** The lines that tie a unit to a release. The hosts' scripts read the comment, and replace the id everywhere. */
function releaseLines({ out, releaseId }: HostPaths): ReadonlyArray<string> {
  return [
    `# Release: ${releaseId}`,
    `WorkingDirectory=${join(out, "releases", releaseId).replaceAll("%", "%%")}`,
  ]
}

function releaseModuleOf({ out, releaseId }: HostPaths): string {
  return join(out, "releases", releaseId, RELEASE_PATHS.actorsModule)
}

/**
 * Renders a systemd unit whose `files` are in the absolute `folder`. systemd restarts the unit's process after
 * every exit, without a rate limit. Units can therefore be started in any order, even before the group exists.
 * A replica that halts on a fatal error does not exit, so systemd does not restart that replica.
 */
function unit(
  manifest: Manifest,
  { name, user, folder, data, files, job }: Unit,
  lines: ReadonlyArray<string>,
): Unit {
  const secrets = files.filter(({ path }) => isSecretFile(path)).map(({ path }) => join(folder, path))
  // The `+` prefix runs a command as root. A reload hands over keys that were replaced by hand.
  const ownSecrets =
    secrets.length === 0
      ? []
      : ["ExecStartPre", "ExecReload"].map((when) => `${when}=+${command("chown", "-h", user, ...secrets)}`)
  // A job's folder may be shared, like /var/backups, so one that exists keeps its owner.
  const ifMissing = job && data ? ["sh", "-c", 'test -d "$0" || "$@"', data] : []
  const ownData =
    data === undefined
      ? []
      : [
          `ExecStartPre=+${command(...ifMissing, "install", "-d", "-m", "0700", "-o", user, data)}`,
          `ReadWritePaths=${quoteWord(`-${data}`)}`,
        ]
  // systemd stops units in reverse order, so a replica still has its host's server while it hands over its role.
  // It ignores the units that a host does not have.
  const servers = user === USERS.server || !managesServers(manifest) ? [] : manifest.log.servers
  const after = servers.map((server) => ` lockstep-${manifest.group}-server-${server.name}.service`).join("")
  const capabilities = lines.flatMap((line) => /^AmbientCapabilities=(.+)/.exec(line)?.[1] ?? [])
  const text = `${GENERATED_NOTICE}
[Unit]
Description=Lockstep group ${manifest.group}, ${name}
Wants=network-online.target
After=network-online.target${after}
RequiresMountsFor=${[...(data === undefined ? [] : [data]), folder].map(quoteWord).join(" ")}
StartLimitIntervalSec=0

[Service]
Type=${job ? "oneshot" : "exec"}
User=${user}
${[...ownData, ...ownSecrets, ...lines].join("\n")}
Restart=${job ? "on-failure" : "always"}
RestartSec=${job?.retrySeconds ?? 2}
UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=${capabilities.join(" ")}
PrivateDevices=yes
ProtectSystem=strict
ReadWritePaths=/tmp
${job ? "" : "\n[Install]\nWantedBy=multi-user.target\n"}`
  const own = { path: `lockstep-${manifest.group}-${name}.service`, text }
  return {
    name,
    user,
    folder: basename(folder),
    data,
    files: [own, ...files, ...caCertificateFiles(manifest)],
  }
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
