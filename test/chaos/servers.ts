import { readFile, writeFile } from "node:fs/promises"
import { join } from "node:path"
import { type Server, startServer } from "@lockstep/nats"
import type { Network } from "./network.ts"
import { ServerStore } from "./server-store.ts"

/** A server with its store and log file. */
export interface StoredServer {
  readonly server: Server
  readonly store: ServerStore
  readonly logFile: string
}

export const SERVERS = 3

/** Starts the network's servers, with users for these replicas. They run until the stack is disposed. */
export async function startServers(
  network: Network,
  replicas: ReadonlyArray<string>,
  directory: string,
  stack: AsyncDisposableStack,
): Promise<ReadonlyArray<StoredServer>> {
  const configFile = join(directory, "servers.conf")
  await writeFile(configFile, configuration(await readFile(PRODUCTION, "utf8"), replicas))
  const users = [...replicas, "client", "controller", "route"]
  const passwords = users.map((user) => [`NATS_PASSWORD_${user.toUpperCase()}`, as(user).password])
  return Promise.all(
    network.ports.map(async ({ client: port, route }, i) => {
      const routes = network
        .routes(i)
        .map((url, to) => [`NATS_ROUTE_${to}`, url.replace("://", `://route:${as("route").password}@`)])
      const env = {
        NATS_NAME: `n${i}`,
        NATS_HOST: "127.0.0.1",
        NATS_CLUSTER_HOST: "127.0.0.1",
        NATS_CLUSTER_PORT: String(route),
        ...Object.fromEntries([...routes, ...passwords]),
      }
      const storeDir = join(directory, `n${i}`)
      const logFile = join(directory, `n${i}.log`)
      const config = `log_file: ${JSON.stringify(logFile)}`
      const server = stack.use(await startServer({ port, storeDir, configFile, env, config }))
      return { server, store: new ServerStore(storeDir), logFile }
    }),
  )
}

/** Returns the production configuration with a user for every replica, and without address advertising. */
function configuration(production: string, replicas: ReadonlyArray<string>): string {
  // The servers gossip an address that nothing listens on, so routes cannot bypass the proxies.
  const quiet = `cluster {\n  no_advertise: true\n  advertise: "127.0.0.1:1"\n`
  const user = /^ +\{ user: r2,(?:.*\n){3}/m.exec(production)?.[0]
  if (user === undefined || production.split("cluster {\n").length !== 2)
    throw new Error(
      "infra/nats/production.conf has no user r2, or not exactly one cluster block. Update this test.",
    )
  if (!production.includes(MAY_READ))
    throw new Error(
      "infra/nats/production.conf does not let replicas create consumers as expected. Update this test.",
    )
  const more = replicas
    .slice(3)
    .map((name) => user.replaceAll("r2", name).replaceAll("R2", name.toUpperCase()))
  // Also grants the controller's purge permission, which the manual prescribes for replicas that truncate.
  return production
    .replace("cluster {\n", quiet)
    .replace(user, `${user}${more.join("")}`)
    .replaceAll(MAY_READ, `"$JS.API.STREAM.PURGE.*", ${MAY_READ}`)
}

/** Returns a user's credentials. */
export function as(user: string): { readonly user: string; readonly password: string } {
  return { user, password: `secret-of-${user}` }
}

const PRODUCTION = new URL("../../infra/nats/production.conf", import.meta.url)
/** A permission that replicas have and callers lack. */
const MAY_READ = '"$JS.API.CONSUMER.CREATE.*.*"'
