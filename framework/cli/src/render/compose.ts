import { isIP, isIPv6 } from "node:net"
import { join, resolve } from "node:path"
import { serverConfig } from "../keys/server-config.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { type GatewayManifest, listenAddressOf, withGateway } from "../manifest/gateway.ts"
import { isLoopback, type Manifest, type ManifestReplica, type ManifestServer } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { backupArguments, type BackupSchedule, backupScheduleOf } from "./backup-schedule.ts"
import { rolloutScript } from "./compose-rollout.ts"
import {
  caCertificateFiles,
  serverCertificateFiles,
  loginFiles,
  operatorFiles,
  secretFiles,
  tlsPaths,
} from "./credentials.ts"
import {
  type RenderedFile,
  placeFilesInFolder,
  type RenderPaths,
  type RenderResult,
  yamlFile,
} from "./files.ts"
import { containerGatewayOf, GATEWAY_ARGUMENTS, readinessCommandOf } from "./gateway.ts"
import {
  containerEnvironment,
  imageFiles,
  CONTAINER_PATHS,
  CLI_COMMAND,
  CONTAINER_MODULE_PATH,
  REPLICA_READINESS_COMMAND,
  CONTAINER_USER_ID,
} from "./image.ts"
import { gracePeriodSeconds, memoryEnvironment } from "./replica.ts"
import { MONITOR_ADDRESS, serverReadinessCommand } from "./server-readiness.ts"

/**
 * The user id that the containers run as. This is the user who ran `lockstep render`, because only that user
 * can read the key files. If that user is root, an unprivileged id is used instead.
 */
const OWNER = process.getuid?.() || CONTAINER_USER_ID

const CONFINED = {
  user: `${OWNER}:${OWNER}`,
  read_only: true,
  tmpfs: ["/tmp"],
  cap_drop: ["ALL"],
  security_opt: ["no-new-privileges:true"],
}

/**
 * Renders a Docker Compose project that runs the whole group on one machine. The manifest's server host names
 * become network aliases. Each service gets its own folder.
 */
export function render(manifest: Manifest, { out, release }: RenderPaths): RenderResult {
  const servers = managesServers(manifest) ? manifest.log.servers : []
  throwIfManifestErrors([...findManifestErrors(manifest)])
  const project = `lockstep-${manifest.group.toLowerCase()}`
  // The tag names the release, so building new code cannot change what a container runs.
  const image = `${project.replaceAll(/[_-]+/g, "-").replace(/-$/, "")}:${release.id}`
  const members = [
    ...servers.map((server) => serverService(manifest, server)),
    ...manifest.replicas.map((replica) => replicaService(manifest, replica, image)),
  ]
  const [served, schedule] = [withGateway(manifest), backupScheduleOf(manifest)]
  const backups = schedule ? backupServices(manifest, schedule, image) : {}
  const all = [
    ...members,
    operatorService(manifest, image),
    ...(served ? [gatewayService(served, image)] : []),
  ]
  const names = members.map(({ name }) => name)
  const compose = yamlFile("compose.yaml", {
    services: {
      ...Object.fromEntries(all.map(({ name, settings }) => [name, settings])),
      ...backups,
      volumes: chownVolumesService(manifest, names),
    },
    volumes: Object.fromEntries(names.map((name) => [name, {}])),
    networks: { default: { name: `lockstep-${manifest.group}` } },
  })
  const files = placeFilesInFolder("compose", [
    { ...compose, text: compose.text.replaceAll("$", "$$$$") }, // escape `$`, which Compose would interpolate
    { path: ".env", text: `COMPOSE_PROJECT_NAME=${project}\n` },
    rolloutScript(manifest, [...all.map(({ name }) => name), ...Object.keys(backups)], image),
    ...imageFiles(release),
    ...all.flatMap(({ name, files: own }) =>
      [...own, ...caCertificateFiles(manifest)].map(({ path, text }) => ({
        path: `${name}/${path}`,
        text,
        owner: OWNER,
      })),
    ),
  ])
  const next = `Callers must join the Docker network lockstep-${manifest.group}.
Next, in ${join(out, "compose")}: docker compose build && docker compose up -d && docker compose run --rm operator apply
If the group is running already: sh rollout.sh`
  return { files, next }
}

function* findManifestErrors(manifest: Manifest): Generator<string> {
  const { log, placeOf } = manifest
  for (const [i, { name, host }] of log.servers.entries()) {
    const place = placeOf("log", "servers", i, "host")
    if (!managesServers(manifest)) {
      if (isLoopback(host))
        yield `${place}: a container cannot reach server ${name} at ${host}: use the machine's name or address`
    } else if (isLoopback(host) || isIP(host) !== 0 || log.servers.findIndex((one) => one.host === host) < i)
      yield `${place}: with Compose, server ${name} needs a unique host name, such as nats-${i}, and a certificate for that name`
  }
}

interface Service {
  readonly name: string
  readonly settings: object
  readonly files: ReadonlyArray<RenderedFile>
}

function serverService(manifest: Manifest, server: ManifestServer): Service {
  const name = `server-${server.name.toLowerCase()}`
  const config = serverConfig(manifest, server, {
    store: CONTAINER_PATHS.data,
    ...tlsPaths(server, CONTAINER_PATHS.keys),
  })
  const settings = {
    image: manifest.log.image,
    command: ["nats-server", "-c", `${CONTAINER_PATHS.keys}/server.conf`],
    networks: { default: { aliases: [server.host] } },
    stop_grace_period: "60s",
    ...supervisionSettings(name, serverReadinessCommand()),
  }
  return {
    name,
    settings,
    files: [
      {
        path: "server.conf",
        text: JSON.stringify({ ...JSON.parse(config), http: MONITOR_ADDRESS }, undefined, 2),
      },
      ...serverCertificateFiles(manifest, server),
    ],
  }
}

function replicaService(manifest: Manifest, replica: ManifestReplica, image: string): Service {
  const name = `replica-${replica.name.toLowerCase()}`
  const settings = {
    image,
    environment: { ...containerEnvironment(manifest, replica.name), ...memoryEnvironment(manifest.replicas) },
    ...(manifest.memory !== undefined && { mem_limit: manifest.memory }),
    stop_grace_period: `${gracePeriodSeconds(manifest)}s`,
    ...supervisionSettings(name, REPLICA_READINESS_COMMAND),
  }
  const logins = loginFiles(manifest, `replica-${replica.name}`).map(({ path, text }) => ({
    path: path.replace(`-${replica.name}`, ""),
    text,
  }))
  return { name, settings, files: [...logins, ...secretFiles(manifest)] }
}

/**
 * Returns the Compose service that periodically truncates the logs. Operators also run other `lockstep`
 * subcommands in this service, because the NATS servers' host names resolve only inside the Compose network.
 */
function operatorService(manifest: Manifest, image: string): Service {
  const settings = {
    image,
    build: { context: ".", dockerfile: "Containerfile" },
    restart: "unless-stopped",
    entrypoint: CLI_COMMAND,
    command: ["truncate"],
    working_dir: CONTAINER_PATHS.keys,
    volumes: [`./operator:${CONTAINER_PATHS.keys}:ro`],
    ...CONFINED,
  }
  return { name: "operator", settings, files: operatorFiles(manifest, CONTAINER_MODULE_PATH) }
}

/** The time from a Sunday to the start of Unix time, which was a Thursday. */
const SUNDAY_OFFSET_SECONDS = 4 * 86_400

/** Returns a service that sleeps until each backup is due, because Compose has no timers, and one for its folder. */
function backupServices(manifest: Manifest, schedule: BackupSchedule, image: string): object {
  const [seconds, { backups, keys }] = [schedule.every / 1000, CONTAINER_PATHS]
  const volume = `${resolve(manifest.folder, schedule.to)}:${backups}`
  const loop = `while sleep $((${seconds} - ($(date +%s) + ${SUNDAY_OFFSET_SECONDS}) % ${seconds})); do "$@"; done`
  return {
    backup: {
      image,
      restart: "unless-stopped",
      init: true, // as process 1, the shell would ignore SIGTERM
      depends_on: { "backup-folder": { condition: "service_completed_successfully" } },
      entrypoint: ["sh", "-c", loop, "sh", ...CLI_COMMAND],
      command: backupArguments(schedule, backups),
      working_dir: keys,
      volumes: [`./operator:${keys}:ro`, volume],
      ...CONFINED,
    },
    // Docker creates a missing folder for root. One that holds files keeps its owner.
    "backup-folder": {
      image: manifest.log.image,
      entrypoint: ["sh", "-c", `[ -n "$(ls -A ${backups})" ] || chown ${CONFINED.user} ${backups}`],
      network_mode: "none",
      volumes: [volume],
    },
  }
}

/**
 * Returns the gateway's service, which is published on the machine. Docker bypasses the machine's firewall, so a
 * port without TLS is published only on loopback, unless the manifest names an address.
 */
function gatewayService(manifest: GatewayManifest, image: string): Service {
  const { files, port } = containerGatewayOf(manifest)
  const { gateway } = manifest
  const address = gateway.listen ?? (gateway.tls ? listenAddressOf(gateway) : "127.0.0.1")
  const published = address === "localhost" ? "127.0.0.1" : isIPv6(address) ? `[${address}]` : address
  // To Docker, 0.0.0.0 and [::] each mean one IP family. Only a port without an address has both.
  const isEverywhere = address === "::" || (address === "0.0.0.0" && gateway.listen === undefined)
  const settings = {
    image,
    restart: "unless-stopped",
    entrypoint: CLI_COMMAND,
    command: GATEWAY_ARGUMENTS,
    ports: [`${isEverywhere ? "" : `${published}:`}${gateway.port}:${port}`],
    volumes: [`./gateway:${CONTAINER_PATHS.keys}:ro`],
    stop_grace_period: `${gracePeriodSeconds(manifest)}s`,
    healthcheck: {
      test: ["CMD", ...readinessCommandOf(gateway.tls ? "https" : "http", port)],
      interval: "5s",
      timeout: "10s",
      start_period: "1h",
    },
    ...CONFINED,
  }
  return { name: "gateway", settings, files }
}

/**
 * Returns the restart, volume and health check settings of a server or replica service. No service waits for
 * another to become healthy, because none can be healthy until a quorum is running. Compose restarts a
 * service that exits, but not one that is merely unhealthy.
 */
function supervisionSettings(name: string, readiness: ReadonlyArray<string>): object {
  return {
    ...CONFINED,
    restart: "unless-stopped",
    depends_on: { volumes: { condition: "service_completed_successfully" } },
    volumes: [`${name}:${CONTAINER_PATHS.data}`, `./${name}:${CONTAINER_PATHS.keys}:ro`],
    healthcheck: { test: ["CMD", ...readiness], interval: "5s", timeout: "10s", start_period: "1h" },
  }
}

/**
 * A one-shot service that gives the containers' user ownership of the volumes. New volumes are owned by root.
 */
function chownVolumesService(manifest: Manifest, names: ReadonlyArray<string>): object {
  return {
    image: manifest.log.image,
    entrypoint: ["chown", CONFINED.user, ...names.map((name) => `/volumes/${name}`)],
    network_mode: "none",
    volumes: names.map((name) => `${name}:/volumes/${name}`),
  }
}
