import { openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { createGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Ledger } from "./ledger.ts"
import { expectEqual, ledgers } from "./load.ts"

const MIB = 1024 ** 2
const LOG_BYTES_MAX = 8 * MIB
/** The argument size of one command. */
const TEXT_BYTES = 64 * 1024

it("a log accepts several times its capacity, regardless of the checkpoint interval", async () => {
  await using group = await ProcessGroup.start({
    ...ledgers(),
    disks: true,
    settings: { truncateMarginEntries: 4 },
    create: (servers) =>
      createGroup({
        servers,
        replicas: ["r0", "r1", "r2"],
        checkpointEveryBatches: 1000,
        log: { copies: 1, maxBytes: LOG_BYTES_MAX, maxEntryBytes: MIB },
        accept: ["single-copy-log", "sync-interval"],
      }),
  })
  await using client = await group.connect()
  const text = "x".repeat(TEXT_BYTES)
  const writes = (4 * LOG_BYTES_MAX) / TEXT_BYTES
  for (let at = 0; at < writes; at += 4)
    await Promise.all([0, 1, 2, 3].map((i) => client.actor(Ledger, `ledger-${at + i}`).record(text)))
  await expectEqual(group.replicas)
  const [place, all] = await Promise.all([
    client.actor(Ledger, "ledger-0").record("again"),
    client.actor(Ledger, `ledger-${writes - 1}`).entries(0),
  ])
  expect(place).toBe(1)
  expect(all).toEqual([text])
  await using nats = await openConnection({ servers: group.servers, name: "test" })
  const { state } = await (await jetstreamManager(nats.nats)).streams.info("LOG_main_0")
  expect(state.first_seq).toBeGreaterThan(1)
})
