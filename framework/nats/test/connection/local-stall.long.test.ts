import { setImmediate as turn, setTimeout as sleep } from "node:timers/promises"
import { openConnection, CONSUMER_SILENCE_MS_MAX, startServer } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { appending, deleteConsumers, following, makeLog } from "../log.ts"

// Tests with an event loop that is blocked for seconds, as in a replica with a long log or a large
// checkpoint.

describe("a partition's log", () => {
  it("is not considered silent after a local stall", async () => {
    await using server = await startServer()
    await using log = await makeLog(server)
    const append = appending(log)
    const { attached, seqs, tail } = following(log)
    await append("one")
    await expect.poll(seqs).toEqual([1])
    // Stall in a message handler, like a replica that writes a large checkpoint after an entry.
    log.connection.subscribe("busy", () => {
      const until = performance.now() + CONSUMER_SILENCE_MS_MAX + 500
      while (performance.now() < until);
    })
    log.connection.publish("busy", Buffer.of())
    await append("two")
    await expect.poll(seqs).toEqual([1, 2])
    await sleep(CONSUMER_SILENCE_MS_MAX / 2)
    expect(attached).toHaveLength(1)
    tail.close()
  })

  it("is detected as silent within the usual timeout, even after a long local stall", async () => {
    await using server = await startServer()
    await using log = await makeLog(server)
    const { attached, tail } = following(log)
    await expect.poll(() => attached.length).toBe(1)
    await sleep(100)
    // Stall in a timer callback, so that pending I/O is handled before the watchdog runs.
    const until = performance.now() + 4 * CONSUMER_SILENCE_MS_MAX
    while (performance.now() < until);
    await sleep(100)
    await deleteConsumers(log)
    await expect.poll(() => attached.length, { timeout: 3 * CONSUMER_SILENCE_MS_MAX }).toBe(2)
    tail.close()
  })
})

it("a local stall during the handshake does not time out the connection", async () => {
  await using server = await startServer()
  const opening = openConnection({ servers: server.url, name: "busy" })
  // Stall like a replica that replays a long log while the process connects to another group.
  for (let i = 0; i < 3; i++) {
    await turn()
    const untilMs = performance.now() + 2200
    while (performance.now() < untilMs);
  }
  await using connection = await opening
  expect(connection.nats.isClosed()).toBe(false)
})
