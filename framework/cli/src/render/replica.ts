import { type Manifest, type Server, urlOf, zoneOf } from "../manifest/manifest.ts"

/** From the project's folder. It is started without `npx`, so that signals reach it. */
export const REPLICA_PROGRAM = "node_modules/lockstep/dist/main.js"
export const CLI_PROGRAM = "node_modules/lockstep/dist/cli.js"

/** What a replica may need after its commands have ended: to hand over, and to export telemetry. */
const AFTER_DRAIN_MS = 20_000

/** How long a supervisor waits between SIGTERM and SIGKILL. */
export function killSeconds({ drainMs }: Manifest): number {
  return Math.ceil((drainMs + AFTER_DRAIN_MS) / 1000)
}

/** The settings of the replica program under every supervisor. None is a secret. */
export function replicaEnvironment(
  manifest: Manifest,
  own: Readonly<Record<"name" | "module" | "data" | "key" | "ca", string>>,
): Record<string, string> {
  const { group, log, tls, telemetry, drainMs } = manifest
  return {
    NODE_ENV: "production",
    LOCKSTEP_SERVERS: nearestFirst(manifest, own.name).map(urlOf).join(","),
    LOCKSTEP_GROUP: group,
    LOCKSTEP_REPLICA: own.name,
    LOCKSTEP_MODULE: own.module,
    LOCKSTEP_DATA_DIR: own.data,
    LOCKSTEP_KEY_FILE: own.key,
    LOCKSTEP_DRAIN_MS: String(drainMs),
    LOCKSTEP_STANDBY: "true", // it may start before the roster names it, and votes once that does
    ...(tls !== undefined && { LOCKSTEP_TLS_CA_FILE: own.ca }),
    ...(log.copies === 1 && { LOCKSTEP_ACCEPT: "single-copy-log" }), // refused before, if a class promises more
    ...(telemetry !== undefined && { OTEL_EXPORTER_OTLP_ENDPOINT: telemetry }),
  }
}

/** Servers on the replica's host, then in its zone, then the rest. Replicas spread over equally near ones. */
function nearestFirst({ log: { servers }, replicas }: Manifest, name: string): ReadonlyArray<Server> {
  const replica = replicas.find((one) => one.name === name)
  if (replica === undefined) return servers
  const start = replicas.indexOf(replica) % servers.length
  const distance = (server: Server): number =>
    Number(server.host !== replica.host) + 2 * Number(zoneOf(server) !== zoneOf(replica))
  return [...servers.slice(start), ...servers.slice(0, start)].toSorted((a, b) => distance(a) - distance(b))
}
