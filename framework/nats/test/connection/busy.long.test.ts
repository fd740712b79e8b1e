import { setImmediate as turn, setTimeout as sleep } from "node:timers/promises"
import { openConnection, CONSUMER_SILENCE_MS_MAX, startServer } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { appending, deleteConsumers, following, makeLog } from "../log.ts"

// A process that is busy for seconds, as a replica is with a long log or a large checkpoint.

describe("a partition's log", () => {
  it("is not taken for silent by a process that was busy itself", async () => {
    await using server = await startServer()
    await using log = await makeLog(server)
    const append = appending(log)
    const { attached, seqs, tail } = following(log)
    await append("one")
    await expect.poll(seqs).toEqual([1])
    // such as one that writes a large checkpoint, when an entry has arrived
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

  it("is found silent as soon as ever, however long the process was busy before", async () => {
    await using server = await startServer()
    await using log = await makeLog(server)
    const { attached, tail } = following(log)
    await expect.poll(() => attached.length).toBe(1)
    await sleep(100)
    // in the turn of a timer: what has arrived meanwhile is heard before the watchdog looks
    const until = performance.now() + 4 * CONSUMER_SILENCE_MS_MAX
    while (performance.now() < until);
    await sleep(100)
    await deleteConsumers(log)
    await expect.poll(() => attached.length, { timeout: 3 * CONSUMER_SILENCE_MS_MAX }).toBe(2)
    tail.close()
  })
})

it("a server whose answer this thread had no time to read is not taken for one that does not answer", async () => {
  await using server = await startServer()
  const opening = openConnection({ servers: server.url, name: "busy" })
  // busy as a replica is that executes a long log, while the process connects to another group
  for (let i = 0; i < 3; i++) {
    await turn()
    const untilMs = performance.now() + 2200
    while (performance.now() < untilMs);
  }
  await using connection = await opening
  expect(connection.nats.isClosed()).toBe(false)
})
