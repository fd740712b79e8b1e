import { get } from "node:http"
import { serveConsole } from "@lockstep/console"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it, vi } from "vitest"
import { observeGroup } from "../../operator/src/readers/status/observer.ts"
import { formatOverview } from "../src/status/terminal.ts"
import { LONG_POLL } from "./dev-project.ts"

function echoOn(replica: string) {
  @Replicated({ name: "Echo", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Echo {
    @Command() say(text: string): string {
      return replica === "r2" ? text.toUpperCase() : text
    }
  }
  return Echo
}

it("shows the call with differing results, escapes it, and serves only loopback host names", async () => {
  await using stack = new AsyncDisposableStack()
  const { url: servers } = stack.use(await startServer())
  const replicas = ["r0", "r1", "r2"]
  for (const replica of replicas)
    stack.use(await host({ servers, replica, actors: [echoOn(replica)], create: { replicas } }))
  await using observer = await observeGroup({ servers, group: "main" })
  const options = { port: 0, observer, operator: { servers } }
  await using page = await serveConsole(options)
  await using client = await connect({ servers })
  const Echo = echoOn("caller")
  await observer.look()
  await client.actor(Echo, "same").say("1")
  expect((await observer.look()).dissents).toEqual([])

  await Promise.all([client.actor(Echo, "same").say("1"), client.actor(Echo, "<i>\u009B").say("<b>")])
  const answers = [
    { replicas: ["r0", "r1"], text: "'<b>'" },
    { replicas: ["r2"], text: "'<B>'" },
  ]
  await expect
    .poll(() => observer.look(), LONG_POLL)
    .toMatchObject({ health: "diverged", dissents: [{ call: 'Echo("<i>\u009B").say', answers }] })
  expect(formatOverview(await observer.look())).toMatch(/Echo\("<i> "\)\.say +r2 +dissent +'<B>'/)
  const html = await (await fetch(page.url)).text()
  expect(html).toContain("&#60;B&#62;")
  expect(html).not.toMatch(/<[bi]>/i)

  await using latecomer = await observeGroup({ servers, group: "main" })
  await using later = await serveConsole({ ...options, observer: latecomer })
  await expect
    .poll(async () => (await fetch(later.url)).text(), LONG_POLL)
    .toContain(`href="${new URL(later.url).pathname}dissent?group=main`)

  const statusOf = async (path: string) => (await fetch(new URL(path, page.url))).status
  const paths = ["/", "/classes", "/page.js", new URL(later.url).pathname, "status.json"]
  expect(await Promise.all(paths.map(statusOf))).toEqual([403, 403, 403, 403, 200])
  expect(await statusOf("/status.json")).toBe(process.platform === "linux" ? 200 : 403)
  using _ = vi.spyOn(process as { getuid(): number }, "getuid").mockReturnValue(54_321)
  expect(await statusOf("/status.json")).toBe(403)

  const statusAs = (name: string) =>
    new Promise(
      (resolve) => void get(page.url, { headers: { host: name } }, (got) => resolve(got.resume().statusCode)),
    )
  expect(await Promise.all(["localhost:1", "other.example", "localhost.example"].map(statusAs))).toEqual([
    200, 403, 403,
  ])
  expect((await fetch(page.url, { method: "POST" })).status).toBe(405)
  await expect(serveConsole({ ...options, port: Number(new URL(page.url).port) })).rejects.toThrow(
    "EADDRINUSE",
  )
})
