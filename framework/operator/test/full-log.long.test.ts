import { openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { primaryBackup, stateMachine } from "lockstep"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { tallyOf } from "../../runtime/test/tally.ts"

vi.setConfig({ testTimeout: 60_000 })
const MIB = 1024 ** 2

it.each([
  stateMachine({ faults: 1, faultModel: "byzantine" }),
  primaryBackup({ replication: "synchronous" }),
])("malformed entries are truncated too, and do not fill the log: $kind", async (mode) => {
  const Tally = tallyOf(mode)
  const log = { copies: 1, maxBytes: 8 * MIB, maxEntryBytes: MIB } as const
  await using group = await HostGroup.start([Tally], {
    create: { log },
    hosting: { truncateMarginEntries: 1 },
  })
  await using client = await group.connect()
  expect(await client.actor(Tally, "t").add(1)).toBe(1)
  await using anybody = await openConnection({ servers: group.server.url, name: "anybody" })
  const { streams } = await jetstreamManager(anybody.nats)
  const held = async () => (await streams.info("LOG_main_0")).state.bytes
  for (let sent = 0; sent < 2 * log.maxBytes; sent += MIB / 2) {
    await anybody.nats.request("cmd.main.0.client.anybody", Buffer.alloc(MIB / 2))
    await expect.poll(held, { timeout: 60_000 }).toBeLessThan(log.maxBytes / 2)
  }
  expect(await client.actor(Tally, "t").add(1)).toBe(2)
})
