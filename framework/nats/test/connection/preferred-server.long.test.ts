import { openConnection, startCluster } from "@lockstep/nats"
import { expect, it } from "vitest"

it("uses the preferred server, fails over while it is down, and fails back", async () => {
  await using cluster = await startCluster()
  const { urls, servers } = cluster
  await using replica = await openConnection({ servers: urls, name: "replica", prefersFirstServer: true })
  await using caller = await openConnection({ servers: urls.slice(0, 1), name: "caller" })
  caller.preferGivenServer()
  const home = caller.server
  const areHome = () => [replica, caller].map(({ server }) => server && server === home)
  expect(areHome()).toEqual([true, true])
  await expect.poll(() => caller.nats.info?.connect_urls, { timeout: 20_000 }).toHaveLength(3)
  await servers[0]?.kill("SIGKILL")
  await expect.poll(areHome, { timeout: 20_000 }).toEqual([false, false])
  await servers[0]?.restart()
  await expect.poll(areHome, { timeout: 20_000 }).toEqual([true, true])
})
