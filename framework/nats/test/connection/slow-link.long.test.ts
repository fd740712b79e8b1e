import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { openConnection, type Server, startServer } from "@lockstep/nats"
import { setTimeout as sleep } from "node:timers/promises"
import { appending, following, makeLog } from "../log.ts"
import { relayTo } from "../relay.ts"

let server: Server
beforeAll(async () => {
  server = await startServer()
})
afterAll(() => server.stop())

const BYTES = 900_000

describe("a link that needs seconds for one message", () => {
  it.each(["to", "from"])("%s the server is not considered dead", { timeout: 60_000 }, async (direction) => {
    await using relay = await relayTo(server.url, 150_000)
    await using slow = await openConnection({ servers: relay.url, name: "slow" })
    await using quick = await openConnection({ servers: server.url, name: "quick" })
    const [sender, receiver] = direction === "to" ? [slow, quick] : [quick, slow]
    const heard: Array<number> = []
    receiver.subscribe("a", (_, { length }) => heard.push(length))
    await receiver.flush()
    sender.publish("a", Buffer.alloc(BYTES))
    await expect.poll(() => heard, { timeout: 30_000 }).toEqual([BYTES])
    await slow.flush()
    expect(relay.connections).toBe(1)
  })

  it("is not mistaken for a silent log", { timeout: 60_000 }, async () => {
    await using log = await makeLog(server, { maxBytes: 8 * BYTES, maxEntryBytes: 2 * BYTES })
    await using relay = await relayTo(server.url, 150_000)
    await using connection = await openConnection({ servers: relay.url, name: "slow" })
    const { attached, seqs, tail } = following({ ...log, connection })
    await expect.poll(() => attached.length).toBe(1)
    const append = appending(log)
    await append(Buffer.alloc(BYTES))
    await append("short")
    await expect.poll(seqs, { timeout: 30_000 }).toEqual([1, 2])
    expect(attached).toHaveLength(1)
    tail.close()
  })

  it.each(["to", "from"])(
    "%s the server advances `receivedUpToMs` only after the message has passed",
    { timeout: 60_000 },
    async (direction) => {
      await using relay = await relayTo(server.url, 150_000)
      await using slow = await openConnection({ servers: relay.url, name: "slow" })
      await using quick = await openConnection({ servers: server.url, name: "quick" })
      const [sender, receiver] = direction === "to" ? [slow, quick] : [quick, slow]
      const heard: Array<number> = []
      receiver.subscribe("a", (_, { length }) => heard.push(length))
      await receiver.flush()
      sender.publish("a", Buffer.alloc(BYTES))
      await sleep(1000)
      const sinceMs = performance.now()
      // Once the server has the message, it may reply to the sender before the receiver has all of it.
      const isUnderway = () => (direction === "to" ? relay.sentBytes < BYTES : heard.length === 0)
      expect(isUnderway()).toBe(true)
      while (isUnderway()) {
        expect(slow.receivedUpToMs).toBeLessThan(sinceMs)
        await sleep(20)
      }
      await expect.poll(() => slow.receivedUpToMs, { timeout: 5000 }).toBeGreaterThan(sinceMs)
    },
  )
})
