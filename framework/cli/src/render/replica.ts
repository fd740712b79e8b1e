import { type Manifest, urlOf } from "../manifest/manifest.ts"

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
  { group, log, tls, telemetry, drainMs }: Manifest,
  own: Readonly<Record<"name" | "module" | "data" | "key" | "ca", string>>,
): Record<string, string> {
  return {
    NODE_ENV: "production",
    LOCKSTEP_SERVERS: log.servers.map(urlOf).join(","),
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
