import { LogUnavailable, openConnection, startServer, TcpRelay } from "@lockstep/nats"
import { describe, expect, it } from "vitest"

describe("TcpRelay", () => {
  it("drops open connections and refuses new ones while cut, and forwards again once restored", async () => {
    await using server = await startServer()
    await using relay = await TcpRelay.start(server.url)
    const options = { servers: relay.url, name: "test" }
    await using connection = await openConnection(options)
    const reconnected = new Promise<void>((resolve) => connection.onReconnect(resolve))
    relay.cut()
    await expect(openConnection(options)).rejects.toThrow(LogUnavailable)
    relay.restore()
    await reconnected
    await connection.flush()
  })

  it.each(["", "localhost:4222", "127.0.0.1:4222"])(
    "rejects the target %j, which is not a URL",
    async (url) => {
      await expect(TcpRelay.start(url)).rejects.toThrow(/Invalid relay target/)
    },
  )
})
