import { readFileSync } from "node:fs"
import { openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it } from "vitest"

const { version } = JSON.parse(readFileSync(new URL("../../package.json", import.meta.url), "utf8"))

@Replicated({ name: "Tally", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Tally {
  sum = 0

  @Command()
  add(amount: number): number {
    return (this.sum += amount)
  }
}

it("a group records the oldest version that may use it, and an older program refuses it", async () => {
  await using server = await startServer()
  const options = { servers: server.url, actors: [Tally], replica: "r0", create: { replicas: ["r0"] } }
  await (await host(options)).drain()
  const connection = await openConnection({ servers: server.url, name: "test" })
  const { streams } = await jetstreamManager(connection.nats)
  const { metadata } = (await streams.info("LOG_main_0")).config
  expect(metadata?.["lockstep.version_min"]).toBe("0.3.0")
  const demand = (versionMin: string) =>
    streams.update("LOG_main_0", { metadata: { ...metadata, "lockstep.version_min": versionMin } })

  await demand("0.10.0")
  const refusal = `minimum Lockstep version 0.10.0, but ${version} was requested: upgrade Lockstep in this program`
  await expect(host({ ...options, wait: {} })).rejects.toThrow(refusal)
  await expect(connect({ servers: server.url })).rejects.toThrow(refusal)

  await demand(version)
  await connection.close()
  const replica = await host(options)
  await using client = await connect({ servers: server.url })
  expect(await client.actor(Tally, "a").add(1)).toBe(1)
  await replica.drain()
})
