import { Command, Replicated } from "@lockstep/actor"
import { Overloaded } from "@lockstep/core"
import { deleteStream, openConnection, startServer } from "@lockstep/nats"
import { connect, host, primaryBackup, stateMachine } from "lockstep"
import { expect, it } from "vitest"
import { connectDynamic, UnknownTarget } from "../../src/dynamic/index.ts"
import { tallyOf } from "../tally.ts"

const Tally = tallyOf(stateMachine({ faults: 0, faultModel: "crash" }))

@Replicated({ name: "Cart", version: 1, mode: primaryBackup({ replication: "asynchronous" }) })
class Cart {
  @Command()
  clear(): void {}
}

it("tells old and new callers to retry while a class's log is lost, and still refuses a wrong name", async () => {
  await using server = await startServer()
  const options = { servers: server.url, name: "test" }
  await using connection = await openConnection(options)
  await using stack = new AsyncDisposableStack()
  const replicas = ["r0", "r1", "r2"]
  const start = async (replica: string) =>
    stack.use(await host({ ...options, actors: [Tally, Cart], replica, create: { replicas }, onEvent() {} }))
  const hosts = await Promise.all(replicas.map(start))
  await using dynamic = await connectDynamic(options)
  await using typed = await connect(options)
  await expect.poll(() => dynamic.api.classes, { timeout: 20_000 }).toHaveLength(2)
  const carts = hosts
    .flatMap(({ groups }) => groups)
    .filter(({ group }) => group.group === "main-primary-backup")
  await Promise.all(carts.map((one) => one.drain({ deadlineMs: 0 })))
  await deleteStream(connection, "LOG_main-primary-backup_0")
  await expect
    .poll(async () => (await dynamic.describe({ refresh: true })).groups, { timeout: 20_000 })
    .toHaveLength(1)

  for (const client of [dynamic, stack.use(await connectDynamic(options))]) {
    await expect(client.call("Cart", "a", "clear")).rejects.toThrow(Overloaded)
    await expect(client.classOf("Card")).rejects.toThrow(UnknownTarget)
  }
  for (const client of [typed, stack.use(await connect(options))])
    await expect(client.actor(Cart, "a").clear()).rejects.toThrow(
      /log of group main-primary-backup is missing/,
    )
})
