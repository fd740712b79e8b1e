import { once } from "node:events"
import { readFileSync, rmSync, statSync } from "node:fs"
import { connect as connectTcp } from "node:net"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const soon = { timeout: 60_000 }

/** Returns whether the server at this route port asks a connecting server to log in. */
async function asksForLogin(port = 0): Promise<boolean> {
  const socket = connectTcp(port, "localhost")
  try {
    return String((await once(socket, "data"))[0]).includes('"auth_required":true')
  } finally {
    socket.destroy()
  }
}

describe("rendered servers without TLS", { timeout: 300_000 }, () => {
  const group = new Deployed()
  const { project, supervisor } = group
  const loginOf = (name: string): string => `deploy/localhost/server-${name}.password`
  let servers: Awaited<ReturnType<typeof writeManifest>>["log"]["servers"]
  beforeAll(async () => void ({ servers } = (await group.render({ tls: undefined })).log), 60_000)
  afterAll(() => group[Symbol.asyncDispose]())

  it("keep the routes' password in a private file, and out of their configuration", () => {
    const password = readFileSync(project.path("keys/routes.password"), "utf8").trim()
    expect(readFileSync(project.path(loginOf("n0")), "utf8")).toContain(password)
    expect(statSync(project.path(loginOf("n0"))).mode & 0o777).toBe(0o600)
    expect(readFileSync(project.path("deploy/localhost/server-n0.conf"), "utf8")).not.toContain(password)
  })

  it("adopt the login one server at a time, by a reload or a restart, and keep serving", async () => {
    const login = readFileSync(project.path(loginOf("n0")), "utf8")
    const routes = servers.map(({ routePort }) => `nats://localhost:${routePort}`)
    for (const { name } of servers) project.write(loginOf(name), `routes: ${JSON.stringify(routes)}\n`)
    supervisor.start()
    await group.succeed("apply")
    await using caller = await group.caller()
    for (const [index, { name, routePort }] of servers.entries()) {
      expect(await asksForLogin(routePort)).toBe(false)
      project.write(loginOf(name), login)
      if (index === 1) {
        await supervisor.stop(`server-${name}`)
        supervisor.start(`server-${name}`)
      } else supervisor.process(`server-${name}`).kill("SIGHUP")
      await expect.poll(() => asksForLogin(routePort), soon).toBe(true)
      await group.succeed("apply") // waits until every copy of the log is current
      expect(await caller.add("ada")).toBe(index + 1)
    }
  })

  it("are not rendered without the password", async () => {
    rmSync(project.path("keys/routes.password"))
    expect(await project.run("render", "systemd")).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/routes\.password does not exist[^]*lockstep keys/),
    })
  })
})
