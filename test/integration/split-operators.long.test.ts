import { GroupName } from "@lockstep/core"
import { describeGroup, openConnection } from "@lockstep/nats"
import { changeOutbox, describeLinks, prepareLinkChange, readOutboxes } from "@lockstep/operator"
import { type ActorContext, Command, connect, Query, Replicated, stateMachine } from "lockstep"
import { changeMembership, linkGroups, placeGroup, splitGroup, upgradeSchema } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { afterAll, expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const KEYS = Array.from({ length: 16 }, (_, i) => `k${i}`)

@Replicated({ name: "Bank", version: 1, group: "banks", messaging: true, mode })
class Bank {
  fees = 0

  @Command()
  collect(): void {
    this.fees++
  }

  @Query()
  read(): number {
    return this.fees
  }
}

@Replicated({ name: "Shop", version: 1, messaging: true, mode })
class Shop {
  sales = 0

  @Command()
  sell(context: ActorContext): number {
    context.send(Bank, context.key).collect()
    return ++this.sales
  }
}

const stack = new AsyncDisposableStack()
afterAll(() => stack.disposeAsync())
const { servers, hosts } = stack.use(await develop([Shop, Bank], { storage: "disk" }))
const client = stack.use(await connect({ servers }))
const connection = stack.use(await openConnection({ servers, name: "test" }))
let sales = 0

async function expectOneMoreSale(): Promise<void> {
  sales++
  const expected = KEYS.map(() => sales)
  expect(await Promise.all(KEYS.map((key) => client.actor(Shop, key).sell()))).toEqual(expected)
  await expect.poll(() => Promise.all(KEYS.map((key) => client.actor(Bank, key).read()))).toEqual(expected)
}

// The tests build on each other.
it("an interrupted split refuses other changes, until it is repeated", async () => {
  await expectOneMoreSale()
  const onProgress = (text: string): void => {
    if (text.startsWith("Starting")) throw new Error("interrupted")
  }
  await expect(splitGroup({ servers, partitions: 2, onProgress })).rejects.toThrow("interrupted")

  const voters = hosts.map(({ replica }) => replica)
  for (const change of [
    () => changeMembership({ servers, mode, voters, standbys: ["spare"] }),
    () => placeGroup({ servers, mode, replicas: voters, voters: 3 }),
    () => upgradeSchema({ servers, actors: [Shop] }),
    () => linkGroups({ servers, groups: ["main", "banks"] }),
  ])
    await expect(change()).rejects.toMatchObject({ _tag: "SplitPending" })

  expect(await splitGroup({ servers, partitions: 2 })).toMatchObject({ partitions: 2 })
  await expectOneMoreSale()
})

it("a change of the links that was prepared before a split keeps the new count", async () => {
  const stale = (await describeLinks(connection, ["banks"])).map(({ link }) => link)
  await splitGroup({ servers, group: "banks", partitions: 2 })
  await changeOutbox(connection, {
    group: "main",
    change: ({ settings }) => prepareLinkChange(connection, settings.links, stale),
  })
  for (const { settings } of await readOutboxes(connection, { group: "main" }))
    expect(settings.links).toMatchObject([{ group: "banks", partitions: 2 }])
  await expectOneMoreSale()
})

it("operators that want different counts leave a whole group, and are told the truth", async () => {
  const counts = [4, 6]
  const results = await Promise.allSettled(
    counts.map((partitions) => splitGroup({ servers, partitions, deadlineMs: 10_000 })),
  )
  const { partitions } = await describeGroup(connection, GroupName("main"))
  const untrue = results.filter((result, index) =>
    result.status === "rejected"
      ? !String(result.reason).includes("has not split: another operator")
      : partitions < Number(counts[index]),
  )
  expect(untrue).toEqual([])
  await expectOneMoreSale()
})
