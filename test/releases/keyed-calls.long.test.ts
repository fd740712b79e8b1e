import { join } from "node:path"
import { pathToFileURL } from "node:url"
import { startServer } from "@lockstep/nats"
import * as today from "lockstep"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { caughtUp } from "../groups/hosts.ts"
import { buildEarlierPackage } from "./earlier-package.ts"

// These tests run the real 0.3.0, whose keyed calls have no digest of the passed arguments.

const entry = join(await buildEarlierPackage("d484efd3"), "dist/index.js")
const previous: typeof today = await import(pathToFileURL(entry).href)

const Order = z.object({ cents: z.int(), currency: z.string().default("EUR") })
const REPLICAS = ["r0", "r1", "r2"]

function accountOf(lockstep: typeof today, mode: "stateMachine" | "primaryBackup") {
  const { Command, Replicated, primaryBackup, stateMachine } = lockstep
  const modes = {
    stateMachine: stateMachine({ faults: 1, faultModel: "byzantine" }),
    primaryBackup: primaryBackup({ replication: "synchronous" }),
  }
  @Replicated({ name: "Account", version: 1, mode: modes[mode] })
  class Account {
    cents = 1000

    @Command({ args: [Order] })
    pay(order: z.input<typeof Order>): number {
      return (this.cents -= order.cents)
    }

    @Command()
    double(): number {
      return (this.cents *= 2)
    }
  }
  return Account
}

describe.each(["stateMachine", "primaryBackup"] as const)("with %s", (mode) => {
  it.each([
    ["0.3.0", previous],
    ["today", today],
  ])("replicas of %s recognise a key that a client of either version has used", async (_, hosting) => {
    await using stack = new AsyncDisposableStack()
    const { url: servers } = stack.adopt(await startServer(), (server) => server.stop())
    const options = { servers, actors: [accountOf(hosting, mode)], onEvent: () => undefined }
    const hosts = await Promise.all(
      REPLICAS.map((replica) =>
        hosting.host({ ...options, replica, create: { replicas: REPLICAS }, environment: "development" }),
      ),
    )
    for (const host of hosts) stack.defer(async () => void (await host.drain({ deadlineMs: 100 })))
    await caughtUp(hosts)
    const pay = async (lockstep: typeof today, idempotencyKey: string): Promise<number> => {
      await using client = await lockstep.connect({ servers, limits: { deadlineMs: 60_000 } })
      return await client.actor(accountOf(lockstep, mode), "ada", { idempotencyKey }).pay({ cents: 100 })
    }
    expect([await pay(today, "a"), await pay(previous, "a"), await pay(today, "a")]).toEqual([900, 900, 900])
    expect([await pay(previous, "b"), await pay(today, "b")]).toEqual([800, 800])
    // A call that was not awaited is not overtaken.
    await using client = await today.connect({ servers, limits: { deadlineMs: 60_000 } })
    const Account = accountOf(today, mode)
    const [plain, keyed] = [
      client.actor(Account, "bob"),
      client.actor(Account, "bob", { idempotencyKey: "c" }),
    ]
    await plain.double()
    expect(await Promise.all([keyed.pay({ cents: 100 }), plain.double()])).toEqual([1900, 3800])
  })
})
