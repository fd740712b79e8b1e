import { setTimeout as sleep } from "node:timers/promises"
import { connect, NoQuorum, OutcomeUnknown } from "lockstep"
import { type Development, develop } from "lockstep/develop"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { Counter, Purse } from "../actors.ts"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

let group: Development
beforeEach(async () => {
  group = await develop([Counter, Purse], { partitions: 2 })
})
afterEach(() => group.close())

/** Returns the promise's rejection. Fails unless it comes well before a call's deadline. */
function atOnce(promise: Promise<unknown>): Promise<Error> {
  return rejection(Promise.race([promise, sleep(4000, "too late", { ref: false })]))
}

async function stop(...indexes: ReadonlyArray<number>): Promise<void> {
  for (const index of indexes) await group.hosts[index]?.drain()
}

describe("closing a client", () => {
  it("resolves for both of two concurrent callers", async () => {
    const client = await connect({ servers: group.servers })
    await client.actor(Counter, "c").add(1)
    expect(await Promise.all([client.close(), client.close()])).toHaveLength(2)
  })

  it("completes within seconds if the server is unresponsive", async () => {
    const client = await connect({ servers: group.servers })
    await client.actor(Counter, "c").add(1)
    await group.server.kill("SIGSTOP")
    const closed = client.close().then(() => "closed")
    const end = await Promise.race([closed, sleep(20_000, "too late", { ref: false })])
    await group.server.kill("SIGCONT")
    expect(end).toBe("closed")
  })

  it("rejects logged commands with NoQuorum at once", async () => {
    const client = await connect({ servers: group.servers })
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await stop(1, 2)
    const ended = atOnce(counter.add(1))
    const executed = () => Math.max(...(group.hosts[0]?.status ?? []).map((partition) => partition.executed))
    await expect.poll(executed, { timeout: 60_000 }).toBe(2)
    await client.close()
    expect(await ended).toBeInstanceOf(NoQuorum)
  })

  it("rejects unacknowledged commands with OutcomeUnknown at once", async () => {
    const client = await connect({ servers: group.servers })
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await group.server.kill()
    const ended = atOnce(counter.add(1))
    await expect.poll(() => client.counts.batches, { timeout: 60_000 }).toBe(2)
    await client.close()
    expect(await ended).toBeInstanceOf(OutcomeUnknown)
  })

  it("rejects unsent commands as not executed", async () => {
    const client = await connect({ servers: group.servers })
    const ended = atOnce(client.actor(Counter, "c").add(1))
    await client.close()
    expect(await ended).toMatchObject({
      _tag: "Overloaded",
      tookEffect: "no",
      message: expect.stringMatching(
        /^The client was closed before it sent the command\. Nothing was executed; connect a new client and repeat the call\.$/,
      ),
    })
  })

  it("rejects later calls at once, without sending them", async () => {
    const client = await connect({ servers: group.servers })
    const used = client.actor(Counter, "c")
    const unused = client.actor(Purse, "p")
    await used.add(1)
    await client.close()
    for (const call of [used.add(1), unused.put(1n), client.actor(Counter, "new").add(1)]) {
      const error = await atOnce(call)
      expect(error).toMatchObject({ _tag: "Overloaded", tookEffect: "no" })
      expect(error.message).toMatch(
        /^The client was closed before it sent the command\. Nothing was executed; connect a new client and repeat the call\.$/,
      )
    }
    await client.close()
  })

  it("leaves an undecided command undecided: a retry rejects with the same error, at once", async () => {
    const client = await connect({ servers: group.servers, limits: { deadlineMs: 500 } })
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await stop(1, 2)
    const error = await rejection(counter.add(1))
    if (!(error instanceof NoQuorum)) throw error
    await client.close()
    expect(await atOnce(client.retry(error))).toBe(error)
  })
})
