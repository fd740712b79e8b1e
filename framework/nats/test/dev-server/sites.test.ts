import { openConnection, startSiteCluster } from "@lockstep/nats"
import { expect, it, vi } from "vitest"

it("messages cross between sites, except while the sites are partitioned", async () => {
  await using sites = await startSiteCluster()
  await using stack = new AsyncDisposableStack()
  const received: Array<string> = []
  const connections = await Promise.all(
    sites.urls.map((servers) => openConnection({ servers, name: "test" })),
  )
  for (const [site, connection] of connections.entries()) {
    stack.use(connection)
    connection.subscribe("news", (_, bytes) => received.push(`${Buffer.from(bytes).toString()} at ${site}`))
  }
  const publish = (news: string): void => connections[0]?.publish("news", Buffer.from(news))
  const everywhere = (news: string) => expect.arrayContaining([0, 1, 2].map((site) => `${news} at ${site}`))
  await vi.waitFor(() => (publish("hello"), expect(received).toEqual(everywhere("hello"))), 10_000)
  sites.cut()
  await vi.waitFor(() => (publish("alone"), expect(received).toContain("alone at 0")), 10_000)
  sites.join()
  await vi.waitFor(() => (publish("again"), expect(received).toEqual(everywhere("again"))), 10_000)
  expect(received.filter((news) => news.startsWith("alone"))).not.toContain("alone at 1")
}, 30_000)
