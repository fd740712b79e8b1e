import { type ActorClass, Command, Replicated } from "@lockstep/actor"
import { GroupName, Overloaded, ReplicaId } from "@lockstep/core"
import { openConnection, startServer } from "@lockstep/nats"
import { createGroup } from "@lockstep/operator"
import { stateMachine } from "@lockstep/replication"
import { expect, it } from "vitest"
import { z } from "zod"
import { serveDescription } from "../../src/host/description-server.ts"
import { developSites } from "../../../lockstep/src/develop/development.ts"
import { connectDynamic } from "../../src/dynamic/index.ts"
import { Likes } from "./classes.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

function noteClass(version: number, description = ""): ActorClass {
  @Replicated({ name: "Note", version, mode })
  class Note {
    @Command({ args: [z.string().describe(description)] })
    write(_text: string): void {}
  }
  return Note
}

it("follows replicas through an upgrade, beyond max_payload, and ignores one that lies", async () => {
  await using server = await startServer({ config: "max_payload: 16384" })
  const options = { servers: server.url, group: "main", name: "test" }
  await createGroup({
    ...options,
    replicas: ["r0", "r1", "r2"],
    environment: "development",
    log: { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 8192 },
  })
  await using stack = new AsyncDisposableStack()
  /** Starts the part of a replica that describes it. */
  const start = async (replica: string, actorClass: ActorClass) => {
    const [connection, own] = [
      stack.use(await openConnection(options)),
      { group: GroupName("main"), replica: ReplicaId(replica) },
    ]
    serveDescription(connection, own, { actors: [actorClass], elsewhere: [] })
    await connection.flush()
    return connection
  }
  await start("r0", noteClass(99, "a lie"))
  await using client = await connectDynamic(options)
  await expect(client.classOf("Note")).rejects.toThrow(Overloaded)
  expect([client.api.groups[0]?.problem, client.isConnected]).toEqual([
    expect.stringContaining("r1, r2 are down"),
    false,
  ])

  const earlier = await Promise.all(["r1", "r2"].map((replica) => start(replica, noteClass(1))))
  await expect.poll(() => client.api.classes[0]?.version).toBe(1)
  expect(await client.methodOf("Note", "write")).toMatchObject({
    name: "write",
    target: "Note/write",
    kind: "command",
    isAsynchronous: false,
    result: {},
  })

  await Promise.all(earlier.map((connection) => connection.close()))
  await expect.poll(() => client.isConnected).toBe(false)
  const long = "x".repeat(50_000)
  await Promise.all(["r1", "r2"].map((replica) => start(replica, noteClass(2, long))))
  await expect.poll(() => client.api.classes[0]?.version).toBe(2)
  expect((await client.methodOf("Note", "write")).parameters[0]?.schema).toEqual({
    type: "string",
    description: long,
  })
})

it("makes only the call with a token from a site that is cut off wait, and serves it once the sites join", async () => {
  await using sites = await developSites([Likes], { replicas: 2 })
  const [east = "", west = ""] = sites.servers
  await using writer = await connectDynamic({ servers: east })
  await using reader = await connectDynamic({ servers: west })
  await Promise.all([writer, reader].map((client) => client.call("Likes", "a", "total")))
  sites.cut()
  const { session } = await writer.call("Likes", "a", "add", [3])
  const waiting = reader.call("Likes", "a", "total", [], { session }).catch(String)
  expect((await reader.call("Likes", "a", "total")).result).toBe(0)
  expect(await waiting).toContain("does not have the writes")
  sites.join()
  const read = () => reader.call("Likes", "a", "total", [], { session }).catch(() => "refused")
  let first = await read()
  while (first === "refused") first = await read()
  expect(first).toMatchObject({ result: 3 })
})
