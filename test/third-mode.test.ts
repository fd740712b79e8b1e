import { GroupName, Partition } from "@lockstep/core"
import { openConnection, streamName, readStreamState } from "@lockstep/nats"
import { ActorError, Command, connect, host, type HostEvent, Query, Replicated } from "lockstep"
import { createGroup } from "lockstep/admin"
import { startServer } from "lockstep/develop"
import { describe, expect, it } from "vitest"
import { METRICS } from "../framework/runtime/src/telemetry/metrics/metrics.ts"
import { solitary } from "./solitary.ts"
import { inMemory, isBelow } from "./telemetry/in-memory.ts"
import { Meters } from "./telemetry/meters.ts"
import { values } from "./telemetry/points.ts"

@Replicated({ name: "test/Note", version: 1, mode: solitary() })
class Note {
  text = ""

  @Command()
  async write(text: string): Promise<number> {
    if (text === "") throw new ActorError({ code: "Empty" })
    this.text = text
    return text.length
  }

  @Query()
  read(): string {
    return this.text
  }
}

const { named, records } = inMemory()

/** Starts a group of one replica, and a client. */
async function setUp() {
  const stack = new AsyncDisposableStack()
  const meters = stack.use(new Meters())
  const server = await startServer()
  stack.defer(() => server.stop())
  const group = { servers: server.url, environment: "development" } as const
  await createGroup({ ...group, replicas: ["r0"], log: { copies: 1, maxBytes: 1e6, maxEntryBytes: 1e5 } })
  const events: Array<HostEvent> = []
  const onEvent = (event: HostEvent): void => void events.push(event)
  const replica = stack.use(await host({ ...group, replica: "r0", actors: [Note], onEvent }))
  const client = stack.use(await connect(group))
  return { server, meters, events, replica, client, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("a custom mode", () => {
  it("is hosted, called and monitored like a built-in mode, without using the log", async () => {
    await using run = await setUp()
    const note = run.client.actor(Note, "a")
    expect(await note.write("hello")).toBe(5)
    await expect(note.write("")).rejects.toThrow(ActorError)
    expect(await note.read()).toBe("hello")

    expect(run.events).toEqual([{ event: "caught-up", partition: 0, seq: 0, executed: 0 }])
    expect(run.replica).toMatchObject({ live: true, caughtUp: true, status: [{ actors: 1, executed: 3 }] })
    const connection = await openConnection({ servers: run.server.url, name: "test" })
    const { lastSeq } = await readStreamState(connection, streamName(GroupName("main"), Partition(0)))
    await connection.close()
    expect(lastSeq).toBe(0)
  })

  it("reports its calls in traces and metrics", async () => {
    await using run = await setUp()
    await run.client.actor(Note, "a").write("hello")
    const [[call], [send], [process]] = [
      named("test/Note/write"),
      named("send ask.main.0"),
      named("process ask.main.0"),
    ]
    expect(call?.attributes).toMatchObject({ "lockstep.mode": "solitary", "lockstep.quorum.required": 1 })
    expect(call?.attributes).not.toHaveProperty("lockstep.log.seq")
    expect([send && isBelow(send, call), process && isBelow(process, send)]).toEqual([true, true])
    expect(await values(run.meters, METRICS.executed)).toEqual({ r0: 1 })
    expect(await values(run.meters, METRICS.state)).toMatchObject({ "r0 following": 1, "r0 failed": 0 })
    expect(records.getFinishedLogRecords().map(({ eventName }) => eventName)).toEqual([])
  })

  it("rejects a read consistency that it does not offer", async () => {
    await using run = await setUp()
    expect(() => run.client.actor(Note, "a", { reads: "linearizable" })).toThrow(
      /Note does not support linearizable reads: its solitary mode offers only eventual reads/,
    )
  })
})
