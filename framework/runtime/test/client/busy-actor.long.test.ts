import { Command, connect, Overloaded, primaryBackup, Query, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { rejection } from "../rejection.ts"

/** Resolvers that finish the long-running commands. */
const ends: Array<() => void> = []

@Replicated({ name: "Stock", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Stock {
  items = 0

  @Command()
  async order(): Promise<void> {
    await new Promise<void>((resolve) => ends.push(resolve))
  }

  @Command()
  async add(items: number): Promise<number> {
    return (this.items += items)
  }

  @Query()
  count(): number {
    return this.items
  }
}

it("calls queued behind a slow command are rejected at their deadline, and never executed", async () => {
  await using group = await develop([Stock])
  await using client = await connect({ servers: group.servers, limits: { deadlineMs: 60_000 } })
  await using hasty = await connect({ servers: group.servers, limits: { deadlineMs: 5000 } })
  const stock = client.actor(Stock, "s")
  expect(await stock.add(1)).toBe(1)
  const long = stock.order()
  await expect.poll(() => ends.length).toBe(1)
  const behind = hasty.actor(Stock, "s")
  for (const error of await Promise.all([rejection(behind.add(10)), rejection(behind.count())])) {
    expect(error).toBeInstanceOf(Overloaded)
    expect(error).toMatchObject({ tookEffect: "no", message: expect.stringMatching(/on the same actor/) })
  }
  for (const end of ends) end()
  await long
  expect(await stock.count()).toBe(1)
})
