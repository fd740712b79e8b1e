import { type GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  DEVELOPMENT_SERVER_NAME,
  type Environment,
  type GroupDescriptor,
  isDevelopmentGroup,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"
import { isDevServer } from "../telemetry/traces/dev-server.ts"
import type { HostOptions } from "./host-options.ts"

/**
 * Returns a replica's environment. It is production unless the replica, its server or its group is declared as
 * development, so that no forgotten setting turns the checks off.
 */
export function environmentOf(
  options: HostOptions,
  connection: Connection,
  { isDevelopment }: Pick<GroupDescriptor, "isDevelopment">,
): Environment {
  return ownEnvironmentOf(options, connection) ?? (isDevelopment === true ? "development" : "production")
}

/** Like {@link environmentOf}, for a group that may not exist yet. Rejects with LogUnavailable. */
export async function readEnvironment(
  options: HostOptions,
  connection: Connection,
  group: GroupName,
): Promise<Environment> {
  const own = ownEnvironmentOf(options, connection)
  if (own !== undefined) return own
  const first = await readStreamInfo(connection, streamName(group, Partition(0)))
  return isDevelopmentGroup(first?.config.metadata) ? "development" : "production"
}

/** Returns undefined if the group decides. NODE_ENV can only turn the checks on. */
function ownEnvironmentOf({ environment }: HostOptions, connection: Connection): Environment | undefined {
  if (environment !== undefined) return environment === "development" ? environment : "production"
  if (process.env["NODE_ENV"] === "production") return "production"
  const { server_name: server, cluster } = connection.nats.info ?? {}
  const isOwnServer = isDevServer(connection) || [server, cluster].includes(DEVELOPMENT_SERVER_NAME)
  return isOwnServer ? "development" : undefined
}

/** Throws TypeError if a replica in production has no data directory. */
export function checkDataDir({ dataDir, replica }: HostOptions, environment: Environment): void {
  if (environment === "production" && !dataDir)
    throw new TypeError(
      `Replica ${replica} needs a data directory in production, because it would forget its state at a restart. Nothing was changed. Set \`dataDir\` (LOCKSTEP_DATA_DIR) to a folder of its own, on a disk that outlasts the process. If its data may be lost, set \`environment: "development"\` (LOCKSTEP_ENVIRONMENT) instead.`,
    )
}
