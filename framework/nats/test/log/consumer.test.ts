import { beforeEach, describe, expect, it, vi } from "vitest"
import type { Connection } from "../../src/connection/connection.ts"
import { LogConsumerPool } from "../../src/log/consumer.ts"

/** A cluster that places consumers on these servers, one after the other, and says how many there are. */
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
  return { connection: { nats, inbox: String } as unknown as Connection, hosts: () => [...held.values()] } // what is used of it
}

describe("the consumers of a log", () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ["performance"] })
    return () => void vi.useRealTimers()
  })

  it("are two, on two servers, and the one in reserve takes over", async () => {
    const cluster = clusterOf(["n0", "n0", "n0", "n1", "n2"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", [])
    consumers.setHosts(["n0", "n1", "n2"])
    const first = await consumers.take(1)
    await consumers.ensureSpare(first.host, 10)
    expect(cluster.hosts()).toEqual(["n0", "n1"])
    expect(await consumers.take(12)).toMatchObject({ host: "n1", fromSeq: 10, isNew: false })
    // it begins too late for whoever has to begin anew
    vi.advanceTimersByTime(5000)
    await consumers.ensureSpare("n1", 20)
    expect(await consumers.take(1)).toMatchObject({ fromSeq: 1, isNew: true })
  })

  it("are not on servers that are suspect, as long as there is another one", async () => {
    const cluster = clusterOf(["n0", "n1", "n2"])
    const consumers = new LogConsumerPool(cluster.connection, "LOG", ["n0"])
    consumers.setHosts(["n0", "n1", "n2"])
    consumers.markSuspect("n1")
    expect((await consumers.take(1)).host).toBe("n2")
    consumers.markSuspect("n2")
    expect((await consumers.take(1)).host).not.toBe("n2")
  })

  it("are no more than one where the servers allow no more: another replica may need the place", async () => {
    const cluster = clusterOf(["n0", "n1"], 2)
    const consumers = new LogConsumerPool(cluster.connection, "LOG", [])
    consumers.setHosts(["n0", "n1"])
    const { host } = await consumers.take(1)
    await consumers.ensureSpare(host, 1)
    expect(cluster.hosts()).toEqual(["n0", "n1"])
    // it is to be replaced after a minute
    for (let minutes = 0; minutes < 5; minutes++) {
      vi.advanceTimersByTime(61_000)
      await consumers.ensureSpare(host, 1)
      expect(cluster.hosts()).toEqual(["n0"])
    }
  })
})
