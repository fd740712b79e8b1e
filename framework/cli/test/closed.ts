import { basename } from "node:path"
import { findFreePorts, startServer } from "@lockstep/nats"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { routeLoginFiles, serverConfig } from "../src/keys/server-config.ts"
import { caCertificatePath, type KeyHolder, keyFilePathOf } from "../src/manifest/manifest.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Project } from "./program.ts"

export const REPLICAS = ["r0", "r1", "r2"]

/** Returns a manifest with one server per pair of ports (client port, route port). */
export function manifestText(ports: ReadonlyArray<number>, host = "127.0.0.1"): string {
  const servers = Array.from({ length: ports.length / 2 }, (_, i) => ({
    name: `n${i}`,
    host,
    port: ports[2 * i],
    routePort: ports[2 * i + 1],
  }))
  return JSON.stringify({
    group: "main",
    actors: "actors.js",
    log: { copies: servers.length, servers },
    replicas: REPLICAS.map((name) => ({ name, host })),
    callers: ["shop", "office"],
    tls: { ca: "ca.pem" },
  })
}

/** Starts servers with the keys, permissions and TLS settings generated from a manifest. */
export async function startClosed({
  count = 1,
  partitions = 1,
  groups = {},
  host = "127.0.0.1",
  edit = (config: string) => config,
} = {}) {
  const text = manifestText(await findFreePorts(2 * count), host)
  const project = new Project({
    "lockstep.yaml": JSON.stringify({ ...JSON.parse(text), partitions, groups }),
  })
  const manifest = readManifest(project.path("lockstep.yaml"))
  await generateMissingKeys(manifest)
  const render = (): void => {
    for (const server of manifest.log.servers) {
      const [cert, key] = (["pem", "key"] as const).map((kind) =>
        keyFilePathOf(manifest, `server-${server.name}`, kind),
      )
      const paths = { store: project.path(server.name), ca: caCertificatePath(manifest), cert, key }
      project.write(`${server.name}.conf`, edit(serverConfig(manifest, server, paths)))
      for (const login of routeLoginFiles(manifest, server)) project.write(login.path, login.text)
    }
  }
  render()
  const servers = await Promise.all(
    manifest.log.servers.map(({ name, port }) => {
      // The server runs from a copy of this file, in a temporary folder next to the project.
      project.write(`${name}.start`, `include "../${basename(project.folder)}/${name}.conf"`)
      return startServer({ port, configFile: project.path(`${name}.start`) })
    }),
  )
  return {
    project,
    manifest,
    as: (holder: KeyHolder) => ({
      ...operatorConnectionOptionsOf(manifest),
      keyFile: keyFilePathOf(manifest, holder, "key"),
      name: holder,
    }),
    async reload(changes: Parameters<typeof generateMissingKeys>[1]): Promise<void> {
      await generateMissingKeys(manifest, changes)
      render()
      for (const { pid } of servers) process.kill(pid, "SIGHUP")
    },
    async [Symbol.asyncDispose](): Promise<void> {
      await Promise.all(servers.map((server) => server.stop()))
      project[Symbol.dispose]()
    },
  }
}
