import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { defineActor } from "@lockstep/actor"
import { openConnection } from "@lockstep/nats"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { checkReturningClass, takeClassCensus } from "@lockstep/runtime"
import {
  Command,
  connect,
  host,
  type HostOptions,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it, onTestFinished } from "vitest"
import { checkRemovedClasses } from "../src/doctor/removed-classes.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })

@Replicated({ name: "Till", version: 1, mode })
class Till {
  @Command()
  open(): void {}
}

@Replicated({ name: "Order", version: 1, mode, messaging: true })
class Order {
  isPaid = false

  @Command()
  pay(): void {
    this.isPaid = true
  }

  @Command()
  place(): void {}

  @Workflow()
  *ship(context: WorkflowContext): Steps<string> {
    yield* context.until(() => this.isPaid)
    return "shipped"
  }
}

@Replicated({ name: "Order", version: 1, mode, messaging: true })
class OrderWithNotes extends Order {
  notes: Array<string> = []
}

it("a removed class's data is reported and guarded without a history, and its run goes on when it returns", async () => {
  await using server = await startServer()
  const [servers, dataDir] = [server.url, mkdtempSync(join(tmpdir(), "lockstep-removed-"))]
  onTestFinished(() => rmSync(dataDir, { recursive: true, force: true }))
  async function under<Result>(
    options: Pick<HostOptions, "actors" | "accept">,
    work: () => Promise<Result>,
  ): Promise<Result> {
    await using replica = await host({
      ...options,
      servers,
      dataDir,
      replica: "r0",
      create: { replicas: ["r0"] },
    })
    await expect
      .poll(() => replica.caughtUp && replica.status[0]?.build?.executes, { timeout: 30_000 })
      .toBe(true)
    return await work()
  }
  async function check() {
    await using connection = await openConnection({ servers, name: "doctor" })
    return await checkRemovedClasses(
      connection,
      await collectGroupStatus(connection, { group: "main", expected: ["r0"] }),
    )
  }
  const id = await under({ actors: [Till, Order] }, async () => {
    await using client = await connect({ servers })
    await client.actor(Order, "17").place()
    return (await client.actor(Order, "17").ship()).id
  })
  await expect(under({ actors: [Till] }, check)).rejects.toThrow("still has 1 actor and 1 open run of it")
  expect(await under({ actors: [Till], accept: ["removed-class-data"] }, check)).toMatchObject([
    { found: "group main does not host the class Order, but still stores 1 actor and 1 open run of it" },
  ])
  rmSync(join(dataDir, "main-r0.shapes")) // as after a restore
  await under({ actors: [Till] }, async () => {
    expect(await check()).toMatchObject([{ found: expect.stringContaining("1 actor and 1 open run") }])
    await using connection = await openConnection({ servers, name: "upgrade" })
    const { shapes: history, stored } = await takeClassCensus(
      { connection, group: "main" },
      { types: [], others: ["Order"], replicas: ["r0"], quorum: 1 },
    )
    expect(() => checkReturningClass(defineActor(OrderWithNotes), { history, stored })).toThrow(
      "`notes` was added",
    )
  })
  await expect(under({ actors: [Till, OrderWithNotes] }, check)).rejects.toThrow("`notes` was added")
  await under({ actors: [Till, Order] }, async () => {
    await using client = await connect({ servers })
    await client.actor(Order, "17").pay()
    expect([await client.run(id).result(), await check()]).toEqual(["shipped", []])
  })
})
