import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { LogUnavailable, startServer } from "@lockstep/nats"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { walletIn } from "../../../../test/conformance/wallet.ts"
import { solitary } from "../../../../test/solitary.ts"
import { Counter } from "../actors.ts"

/** A class whose mode does not store its data in the log. */
@Replicated({ name: "test/Tally", version: 1, mode: solitary() })
class Tally {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return this.value
  }
}

/** The data folder of a replica that has run before, and a server without access to the log. */
let site: { readonly servers: string; readonly dataDir: string }
const stack = new AsyncDisposableStack()
beforeAll(async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-site-"))
  stack.defer(() => rmSync(dataDir, { recursive: true }))
  await using server = await startServer()
  const create = { replicas: ["r0"] }
  await using _ = await host({ servers: server.url, dataDir, replica: "r0", actors: [Tally], create })
  const alone = stack.use(await startServer({ config: "jetstream: disabled" }))
  site = { servers: alone.url, dataDir }
})
afterAll(() => stack.disposeAsync())

describe("while the log is unavailable", () => {
  it("a replica that needs no log restarts, and describes the group to callers", async () => {
    await using replica = await host({ ...site, replica: "r0", actors: [Tally] })
    await using client = await connect(site)
    expect(client.group).toEqual(replica.group)
    const Other = walletIn(stateMachine({ faults: 0, faultModel: "crash" }))
    await expect(async () => client.actor(Other, "a").balance()).rejects.toThrow("hosts only solitary")
    expect(await client.actor(Tally, "a").add(2)).toBe(2)
  })

  it("a replica that needs the log does not start", async () => {
    await expect(host({ ...site, replica: "r0", actors: [Counter] })).rejects.toThrow(LogUnavailable)
  })
})
