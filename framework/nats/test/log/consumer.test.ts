import { beforeEach, describe, expect, it, vi } from "vitest"
import type { Connection } from "../../src/connection/connection.ts"
import { LogConsumerPool } from "../../src/log/consumer.ts"

/** A fake cluster that places consumers on `places` in turn, and allows at most `limit` of them. */
function clusterOf(places: ReadonlyArray<string>, limit = Number.POSITIVE_INFINITY) {
  const held = new Map<string, string>()
  let made = 0
  const nats = {
    isClosed: () => false,
    publish: (subject: string) => void held.delete(subject.split(".").at(-1) ?? ""),
    request: (subject: string) => {
      if (held.size >= limit)
        return Promise.resolve({
          json: () => ({ error: { err_code: 10026, description: "maximum reached" } }),
        })
      const leader = places[made++ % places.length] ?? ""
      held.set(subject.split(".").at(-1) ?? "", leader)
      return Promise.resolve({ json: () => ({ cluster: { leader } }) })
    },
  }
  return { connection: { nats, inbox: String } as unknown as Connection, hosts: () => [...held.values()] } // only these members are used
}

describe("the consumers of a log", () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ["performance"] })
    return () => void vi.useRealTimers()
  })

  it("are an active one and a spare on different servers, and the spare takes over", async () => {
    const cluster = clusterOf(["n0", "n0", "n0", "n1", "n2"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", [])
    consumers.setHosts(["n0", "n1", "n2"])
    const first = await consumers.take(1)
    await consumers.ensureSpare(first.host, 10)
    expect(cluster.hosts()).toEqual(["n0", "n1"])
    expect(await consumers.take(12)).toMatchObject({ host: "n1", fromSeq: 10, isNew: false })
    // The spare starts too late for a reader that restarts from entry 1.
    vi.advanceTimersByTime(5000)
    await consumers.ensureSpare("n1", 20)
    expect(await consumers.take(1)).toMatchObject({ fromSeq: 1, isNew: true })
  })

  it("avoid suspect servers while another server is available", async () => {
    const cluster = clusterOf(["n0", "n1", "n2"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", ["n0"])
    consumers.setHosts(["n0", "n1", "n2"])
    consumers.markSuspect("n1")
    expect((await consumers.take(1)).host).toBe("n2")
    consumers.markSuspect("n2")
    expect((await consumers.take(1)).host).not.toBe("n2")
  })

  it("leave the latest suspect even if no placement reaches a trusted server", async () => {
    const cluster = clusterOf(["n0", "n1"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", ["n0", "n1"])
    consumers.setHosts(["n0", "n1", "n2"])
    await consumers.take(1)
    expect(cluster.hosts()).toEqual(["n0"])
  })

  it("use a suspect server if the cluster offers no other", async () => {
    const cluster = clusterOf(["n1"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", ["n0", "n1"])
    consumers.setHosts(["n0", "n1", "n2"])
    await consumers.take(1)
    expect(cluster.hosts()).toEqual(["n1"])
  })

  it("drop the spare at the consumer limit, because another replica may need the slot", async () => {
    const cluster = clusterOf(["n0", "n1"], 2)
    const consumers = new LogConsumerPool(cluster.connection, "LOG", [])
    consumers.setHosts(["n0", "n1"])
    const { host } = await consumers.take(1)
    await consumers.ensureSpare(host, 1)
    expect(cluster.hosts()).toEqual(["n0", "n1"])
    // The spare is due for replacement after a minute.
    for (let minutes = 0; minutes < 5; minutes++) {
      vi.advanceTimersByTime(61_000)
      await consumers.ensureSpare(host, 1)
      expect(cluster.hosts()).toEqual(["n0"])
    }
  })
})
