import { openConnection } from "@lockstep/nats"
import { Command, Replicated, stateMachine } from "lockstep"
import { expect, it } from "vitest"
import { equal, HostGroup } from "../../../../test/groups/hosts.ts"

const SHELF_BYTES = 200_000

@Replicated({ name: "test/Shelf", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Shelf {
  books = ""

  @Command()
  fill(bytes: number): void {
    this.books = "x".repeat(bytes)
  }
}

it("a lagging replica fetches only the changes since its own checkpoint, so that it can outpace truncation", async () => {
  await using group = await HostGroup.start([Shelf], {
    create: { checkpointEveryBatches: 5 },
    hosting: { truncateMarginEntries: 0 },
  })
  await using client = await group.connect()
  // A checkpoint is durable on two replicas. With r1 stopped, every durable checkpoint is also on r2.
  await group.stop("r1")
  for (let shelf = 0; shelf < 20; shelf++) await client.actor(Shelf, `${shelf}`).fill(SHELF_BYTES)
  const filled = group.host("r0").status[0]?.applied ?? 0
  const held = () => group.host("r0").status[0]?.durable ?? 0
  while (held() < filled) await client.actor(Shelf, "0").fill(SHELF_BYTES)
  await group.startAll(["r1"])

  const away = group.host("r2")
  await group.stop("r2")
  const applied = away.status[0]?.applied ?? 0
  while (held() <= applied + 10) await client.actor(Shelf, "0").fill(1)

  await using onlooker = await openConnection({ servers: group.server.url, name: "onlooker" })
  let fetchedBytes = 0
  onlooker.subscribe("transfer.>", (_, bytes) => (fetchedBytes += bytes.length))
  await onlooker.nats.flush()
  await group.startAll(["r2"])
  await equal(group.hosts)
  await onlooker.nats.flush()
  expect(fetchedBytes).toBeGreaterThan(0)
  expect(fetchedBytes).toBeLessThan(5 * SHELF_BYTES)
})
