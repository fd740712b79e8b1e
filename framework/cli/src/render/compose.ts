import { isIP } from "node:net"
import { join, relative } from "node:path"
import { SERVER_VERSION_MIN } from "@lockstep/nats"
import { serverConfig } from "../keys/server-config.ts"
import { isLoopback, type Manifest, type ManifestReplica, type ManifestServer } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import {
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
  yamlFile,
} from "./files.ts"
import {
  containerEnvironment,
  containerImageBuildFiles,
  CONTAINER_PATHS,
  CLI_COMMAND,
  containerModulePath,
  REPLICA_READINESS_COMMAND,
  CONTAINER_USER_ID,
} from "./image.ts"
import { gracePeriodSeconds } from "./replica.ts"
import { MONITOR_ADDRESS, serverReadinessCommand } from "./server-readiness.ts"

const SERVER_IMAGE = `nats:${SERVER_VERSION_MIN}-alpine`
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
export function render(manifest: Manifest, { out }: RenderPaths): RenderResult {
  throwIfManifestErrors([...findManifestErrors(manifest)])
  const folder = join(out, "compose")
  const build = {
    context: relative(folder, manifest.folder),
    dockerfile: relative(manifest.folder, join(folder, "Containerfile")),
  }
  const members = [
    ...manifest.log.servers.map((server) => serverService(manifest, server)),
    ...manifest.replicas.map((replica) => replicaService(manifest, replica, build)),
  ]
  const all = [...members, operatorService(manifest, build)]
  const names = members.map(({ name }) => name)
  const compose = yamlFile("compose.yaml", {
    services: {
      ...Object.fromEntries(all.map(({ name, settings }) => [name, settings])),
      volumes: chownVolumesService(names),
    },
    volumes: Object.fromEntries(names.map((name) => [name, {}])),
    networks: { default: { name: `lockstep-${manifest.group}` } },
  })
  const files = placeFilesInFolder("compose", [
    { ...compose, text: compose.text.replaceAll("$", "$$$$") }, // escape `$`, which Compose would interpolate
    { path: ".env", text: `COMPOSE_PROJECT_NAME=lockstep-${manifest.group.toLowerCase()}\n` },
    rolloutScript(names),
    ...containerImageBuildFiles(manifest, out),
    ...all.flatMap(({ name, files: own }) =>
      [...own, ...caCertificateFiles(manifest)].map(({ path, text }) => ({
        path: join(name, path),
        text,
        owner: OWNER,
      })),
    ),
  ])
  const next = `Callers must join the Docker network lockstep-${manifest.group}.
Next, in ${folder}: docker compose up -d && docker compose run --rm operator apply
Later, for a rolling restart: sh rollout.sh`
  return { files, next }
}

function* findManifestErrors({ log: { servers }, placeOf }: Manifest): Generator<string> {
  for (const [i, { name, host }] of servers.entries())
    if (isLoopback(host) || isIP(host) !== 0 || servers.findIndex((one) => one.host === host) < i)
      yield `${placeOf("log", "servers", i, "host")}: with Compose, server ${name} needs a unique host name, such as nats-${i}, and a certificate for that name`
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
    image: SERVER_IMAGE,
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

function replicaService(manifest: Manifest, replica: ManifestReplica, build: object): Service {
  const name = `replica-${replica.name.toLowerCase()}`
  const settings = {
    build,
    environment: containerEnvironment(manifest, replica.name),
    stop_grace_period: `${gracePeriodSeconds(manifest)}s`,
    ...supervisionSettings(name, REPLICA_READINESS_COMMAND),
  }
  return {
    name,
    settings,
    files: [{ ...renderKeyFileCopy(manifest, `replica-${replica.name}`), path: "replica.key" }],
  }
}

/**
 * Returns the Compose service that periodically truncates the logs. Operators also run other `lockstep`
 * subcommands in this service, because the NATS servers' host names resolve only inside the Compose network.
 */
function operatorService(manifest: Manifest, build: object): Service {
  const settings = {
    build,
    restart: "unless-stopped",
    entrypoint: CLI_COMMAND,
    command: ["truncate"],
    working_dir: CONTAINER_PATHS.keys,
    volumes: [`./operator:${CONTAINER_PATHS.keys}:ro`],
    ...CONFINED,
  }
  return { name: "operator", settings, files: operatorFiles(manifest, containerModulePath(manifest)) }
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
function chownVolumesService(names: ReadonlyArray<string>): object {
  return {
    image: SERVER_IMAGE,
    entrypoint: ["chown", CONFINED.user, ...names.map((name) => `/volumes/${name}`)],
    network_mode: "none",
    volumes: names.map((name) => `${name}:/volumes/${name}`),
  }
}

function rolloutScript(names: ReadonlyArray<string>): RenderedFile {
  const text = `${GENERATED_NOTICE}
# \`docker compose up\` restarts all changed services at once. This script restarts one at a time, while all are healthy.
set -eu
cd "$(dirname "$0")"
services="${names.join(" ")}"
docker compose build
docker compose up -d --no-recreate
# a new replica becomes healthy only after the servers have loaded its key
for server in ${names.filter((name) => name.startsWith("server-")).join(" ")}; do
  docker compose exec -T "$server" kill -HUP 1
done
for service in $services; do
  docker compose up -d --wait --no-deps --no-recreate $services
  docker compose up -d --wait --no-deps --force-recreate "$service"
done
docker compose up -d --no-deps --force-recreate operator
`
  return { path: "rollout.sh", text }
}
