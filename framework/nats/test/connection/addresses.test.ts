import type { ServerInfo } from "@nats-io/transport-node"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { ServerAddressList, parseServerAddresses } from "../../src/connection/addresses.ts"

describe("server addresses", () => {
  const announcing = (...urls: ReadonlyArray<string>) => ({ connect_urls: urls }) as unknown as ServerInfo // no other field is read
  const known = (addresses: ServerAddressList) => addresses.dialOrder.map(({ listen }) => listen).toSorted()

  it("are kept while announced, and permanently if configured", () => {
    const addresses = new ServerAddressList(["given:1"])
    for (const round of [1, 2, 3]) {
      addresses.update(announcing(`10.0.${round}.1:1`, `10.0.${round}.2:1`))
      expect(known(addresses)).toEqual([`10.0.${round}.1:1`, `10.0.${round}.2:1`, "given:1"])
    }
  })

  it("are remembered for some minutes after a partitioned server stops announcing them", () => {
    onTestFinished(() => void vi.useRealTimers())
    vi.useFakeTimers()
    const addresses = new ServerAddressList(["given:1"])
    addresses.update(announcing("10.0.0.1:1", "10.0.0.2:1"))
    addresses.update(announcing("10.0.0.1:1"))
    addresses.restoreWithdrawn()
    expect(known(addresses)).toEqual(["10.0.0.1:1", "10.0.0.2:1", "given:1"])
    addresses.update(announcing("10.0.0.1:1"))
    vi.advanceTimersByTime(10 * 60_000)
    addresses.restoreWithdrawn()
    expect(known(addresses)).toEqual(["10.0.0.1:1", "given:1"])
  })

  it("are parsed from a list or a comma-separated string, with credentials removed", () => {
    expect(parseServerAddresses(" nats://a:1/, b:2,,c")).toEqual(["nats://a:1", "b:2", "c"])
    expect(parseServerAddresses(["nats://user:4@ss@[::1]:1,a", ""])).toEqual(["nats://[::1]:1", "a"])
  })
})
