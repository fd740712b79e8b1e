import { openConnection } from "@lockstep/nats"
import { startServer } from "lockstep/develop"
import { expect, it } from "vitest"
import { finishRequests } from "../../src/host/departure.ts"

it("a leaving replica still receives a request that its server has sent, and none after that", async () => {
  await using server = await startServer()
  await using connection = await openConnection({ servers: server.url, name: "leaving" })
  const received: Array<string> = []
  const requests = connection.subscribe("requests", (_, bytes) => received.push(String(Buffer.from(bytes))))
  connection.publish("requests", Buffer.from("before"))
  const drained = requests.drain()
  connection.publish("requests", Buffer.from("after"))
  await drained
  await connection.flush()
  expect(received).toEqual(["before"])
  await finishRequests(new Promise(() => {})) // an unreachable server does not block the shutdown
})
