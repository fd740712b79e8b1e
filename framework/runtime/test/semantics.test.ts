import { execFileSync } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Command, Query, Replicated, type ActorContext } from "@lockstep/actor"
import { startServer, openConnection, type Server } from "@lockstep/nats"
import { stateMachine, DEFAULT_MESSAGING_LIMITS } from "@lockstep/replication"
import { host } from "@lockstep/runtime"
import { expect, it, onTestFinished } from "vitest"
import { z } from "zod"
import { ActorError } from "@lockstep/core"
import { changeOutbox } from "@lockstep/operator"
import { HostGroup } from "../../../test/groups/hosts.ts"

// The fixture is a log of Lockstep 0.0.2, without checkpoints. An older caller paid −500, a query created an
// actor, and payAndLog(10) ran three times under one idempotency key. The replicas had this state digest:
const STATE_2 = "b8098dca96a8fd3afe7233ecf938c8e0eb2e6ad627750b40cccaec48cbe980dd"

// A log of Lockstep 0.1.0. A query read an unused wallet, and payAndLog(10) was called three times under one key.
// Then order() filled the backlog, and its repetition was refused.
const STATE_3 = "65413aab73b048ccd45c090e806a3332c30d4a6134b708189f345af6f6e23993"

@Replicated({ name: "second/Wallet", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Wallet {
  cents = 100

  @Command({ args: [z.int().positive()] })
  pay(cents: number): number {
    return (this.cents -= cents)
  }

  @Command()
  payAndLog(cents: number): void {
    this.cents -= cents
    Date.now()
  }

  @Query()
  balance(): number {
    return this.cents
  }
}

@Replicated({
  name: "third/Shop",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
  messaging: true,
})
class Shop {
  orders = 0

  @Command()
  order(context: ActorContext): number {
    context.send(Shop, "warehouse").ship()
    return ++this.orders
  }

  @Command()
  ship(): void {
    throw new ActorError("OutOfStock")
  }
}

it("replays a log of version 2 under its own rules, and switches once the build is declared", async () => {
  await using server = await serverWith("semantics-2")
  await using group = await HostGroup.start([Wallet], { server, hosting: { determinism: "guarded" } })
  expect(group.host("r0").status[0]?.stateDigest()).toBe(STATE_2)
  await expect.poll(() => group.host("r0").status[0]?.build, { timeout: 60_000 }).toBeDefined()
  await using client = await group.connect()
  const wallet = client.actor(Wallet, "a", { idempotencyKey: "today" })
  for (let i = 0; i < 3; i++) await wallet.payAndLog(10)
  expect(await wallet.balance()).toBe(560)
})

it.each([
  ["switches once a build is declared", true],
  ["also switches in a group that records no builds", false],
])("replays a log of version 3 under its own rules, and %s", async (_name, disks) => {
  await using server = await serverWith("semantics-3")
  await using group = await HostGroup.start([Shop, Wallet], {
    server,
    disks,
    hosting: { determinism: "guarded" },
  })
  expect(group.host("r0").status[0]?.stateDigest()).toBe(STATE_3)
  await expect.poll(() => group.host("r0").status[0]?.stable, { timeout: 60_000 }).toBeGreaterThan(0)
  await using client = await group.connect()
  const connection = await openConnection({ servers: server.url, name: "operator" })
  onTestFinished(() => connection.close())
  const limit = (classBacklogBytes: number) =>
    changeOutbox(connection, {
      group: "main",
      change: { _tag: "Limits", limits: { ...DEFAULT_MESSAGING_LIMITS, classBacklogBytes } },
    })
  const order = () => client.actor(Shop, "b", { idempotencyKey: "today" }).order()
  await limit(1_000_000)
  await order()
  await limit(10)
  expect(await order()).toBe(1)
})

// A log of Lockstep 0.2.0. Each of these values was stored, and returned under an idempotency key. Then an override
// without `allow` was called.
const STATE_4 = "5bacc0278f20d11faa6db0a1e69927b608938d10c84f6e73ba0162a23ea45509"
const ODD: Record<string, () => unknown> = {
  hole: () => Object.assign([], { 3: "closed" }),
  error: () => new RangeError("late"),
  frozen: () => Object.freeze({ b: 1, a: 2 }),
  buffer: () => Buffer.of(1),
  shared: () => [{}].flatMap((one) => [one, one]),
}

it("replays a log of version 4 under its own rules, and loses no actor at the switch", async () => {
  const options = { version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) }
  class Base {
    @Command({ allow: ["nobody"] })
    touch(): number {
      return 0
    }
  }
  @Replicated({ ...options, name: "fourth/Drawer" })
  class Drawer extends Base {
    items: Array<unknown> = []

    @Command()
    keep(kind: string): ReadonlyArray<unknown> {
      this.items.push(ODD[kind]?.())
      return this.items
    }

    @Command()
    override touch(): number {
      return this.items.length
    }

    @Query()
    count(): number {
      return this.items.length
    }
  }
  @Replicated({ ...options, name: "fourth/Echo" })
  class Echo {
    @Command()
    give(kind: string): unknown {
      return ODD[kind]?.()
    }
  }
  await using server = await serverWith("semantics-4")
  const hosting = { determinism: "guarded" } as const
  {
    await using replaying = await host({
      ...hosting,
      servers: server.url,
      actors: [Drawer, Echo],
      replica: "r0",
    })
    await expect.poll(() => replaying.status[0]?.waits).toContain("until every voter runs this version")
    expect(replaying.status[0]?.stateDigest()).toBe(STATE_4)
  }
  await using group = await HostGroup.start([Drawer, Echo], { server, hosting })
  await expect.poll(() => group.host("r0").status[0]?.build, { timeout: 60_000 }).toBeDefined()
  await group.stopAll()
  await group.startAll()
  await using client = await group.connect()
  for (const kind of Object.keys(ODD)) expect(await client.actor(Drawer, kind).count()).toBe(1)
  await expect(client.actor(Drawer, "hole").keep("error")).rejects.toMatchObject({
    code: "ResultUnsupported",
    tookEffect: "no",
  })
})

function serverWith(fixture: string): Promise<Server> {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-semantics-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  execFileSync("tar", ["-xzf", join(import.meta.dirname, `formats/${fixture}.tar.gz`), "-C", folder])
  return startServer({ storeDir: join(folder, "log") })
}
