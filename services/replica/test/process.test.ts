import { execFile } from "node:child_process"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { pathToFileURL } from "node:url"
import { promisify } from "node:util"
import { ReplicaProcess } from "lockstep/replica"
import { startServer } from "lockstep/develop"
import { expect, it, vi } from "vitest"
import { beside } from "./program.ts"

vi.setConfig({ testTimeout: 60_000 })

it("starts a replica whose module writes to the console", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-process-"))
  const module = join(folder, "chatty.mjs")
  const actors = JSON.stringify(pathToFileURL(beside("actors.mjs")).href)
  writeFileSync(module, `console.log("hello"); console.log("null"); export { actors } from ${actors}`)
  await using server = await startServer()
  await using replica = new ReplicaProcess({
    servers: server.url,
    replica: "r0",
    module,
    createReplicas: "r0",
  })
  await replica.start()
  expect(replica.log.map(({ event }) => event)).toContain("caught-up")
  rmSync(folder, { recursive: true })
})

it("queries the replica's status directly, ignoring proxy variables", async () => {
  const asked: Array<string | undefined> = []
  const proxy = createServer((request, response) => {
    asked.push(request.url)
    response.writeHead(502).end()
  })
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve))
  const { port } = proxy.address() as AddressInfo // a TCP listener
  await using server = await startServer()
  const caller = `
    import { ReplicaProcess } from "lockstep/replica"
    const replica = new ReplicaProcess(${JSON.stringify({
      servers: server.url,
      replica: "r0",
      module: beside("actors.mjs"),
      createReplicas: "r0",
    })})
    await replica.start()
    const [{ applied }] = await replica.status()
    await replica.stop()
    console.log(applied)`
  const proxied = { HTTP_PROXY: `http://127.0.0.1:${port}`, NODE_USE_ENV_PROXY: "1", NO_PROXY: "" }
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", caller], {
    cwd: beside("."),
    env: { ...process.env, ...proxied, http_proxy: proxied.HTTP_PROXY, no_proxy: "" },
    timeout: 30_000,
  }).finally(() => proxy.close())
  expect(stdout).toMatch(/^\d+\n$/)
  expect(asked).toEqual([])
})
