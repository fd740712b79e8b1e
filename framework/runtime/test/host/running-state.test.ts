import { openConnection, startServer } from "@lockstep/nats"
import { expect, it } from "vitest"
import { ask } from "../../src/control/ask.ts"
import { OFFER } from "../../src/control/questions.ts"
import { RunningState } from "../../src/host/running-state.ts"

it("an idle partition does not write the checkpoint again that it offers", async () => {
  await using server = await startServer()
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const checkpoints: Array<{ seq: number; header: Buffer }> = []
  // Like a primary, whose header also holds its position in the log.
  const checkpoint = () => checkpoints.push({ seq: 5, header: Buffer.of(checkpoints.length) })
  const partition = {
    live: true,
    status: { applied: 5, caughtUp: true, durable: 0 },
    checkpoints,
    checkpoint,
  }
  const replica = {
    connection,
    replica: "r0",
    known: { descriptor: { group: "main", partitions: 1, logIds: [] } },
    options: { actors: [] },
  }
  const hosted = { all: [partition], get: () => partition }
  const state = new RunningState(replica as never, hosted as never, () => undefined) // all that it reads
  using _ = { [Symbol.dispose]: () => state.close() }
  const request = { _tag: "Checkpoint", partition: 0 } as const
  const offer = async () =>
    (await ask(OFFER, { connection, group: "main" }, request, { replicas: ["r0"], timeoutMs: 10_000 })).get(
      "r0",
    )
  const first = await offer()
  expect(first?.checkpoints).toMatchObject([{ seq: 5 }])
  expect(await offer()).toEqual(first)
})
