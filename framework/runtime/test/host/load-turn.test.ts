import { openConnection, startServer } from "@lockstep/nats"
import { connect, host, primaryBackup } from "lockstep"
import { expect, it } from "vitest"
import { LoadTurn } from "../../src/host/load-turn.ts"
import { tallyOf } from "../tally.ts"

const Tally = tallyOf(primaryBackup({ replication: "synchronous" }))

it("replicas load one at a time and never as a primary, also if one dies in its turn", async () => {
  await using server = await startServer()
  await using stack = new AsyncDisposableStack()
  const [options, replicas] = [{ servers: server.url, name: "test" }, ["r0", "r1", "r2"]]
  const start = async (replica: string) =>
    stack.use(await host({ ...options, actors: [Tally], replica, create: { replicas }, onEvent() {} }))
  const hosts = await Promise.all(replicas.map(start))
  const tally = stack.use(await connect(options)).actor(Tally, "a")
  await tally.add(1)
  // The first primary serves alone for a moment, and has no backup to hand over to.
  await expect.poll(() => hosts.map(({ status }) => status[0]?.term?.inSync.length)).toEqual([3, 3, 3])
  const steps: Array<string> = []
  await Promise.all(
    hosts.map(async (one) => {
      const connection = stack.use(await openConnection(options))
      const turn = new LoadTurn(connection, () => one.groups)
      await turn.begin()
      steps.push(one.status[0]?.term?.primary === one.replica ? "primary" : "backup")
      steps.push(`count ${await tally.add(1)}`)
      await (steps.length === 2 ? turn.end() : connection.close())
    }),
  )
  expect(steps).toEqual(["backup", "count 2", "backup", "count 3", "backup", "count 4"])
})
