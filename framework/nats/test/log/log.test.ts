import { setTimeout as sleep } from "node:timers/promises"
import {
  type AppendResult,
  type Connection,
  openLogAppender,
  openLogTail,
  type Server,
  startServer,
} from "@lockstep/nats"
import { ClientId, GroupName } from "@lockstep/core"
import { jetstreamManager } from "@nats-io/jetstream"
import type { Msg, NatsConnection } from "@nats-io/transport-node"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { appending, deleteConsumers, following, makeLog } from "../log.ts"

let server: Server
beforeAll(async () => {
  // Avoid one fsync per entry: some tests append thousands.
  server = await startServer({ syncInterval: "1m" })
})
afterAll(() => server.stop())

/** Wraps a connection so that it drops the first delivery of each position in `lost`. */
function losing(connection: Connection, lost: Set<number>): Connection {
  return intercepting(connection, (message) => {
    const seq = Number(message.reply?.split(".")[5])
    return lost.delete(seq) ? undefined : message
  })
}

/** Wraps a connection so that deliveries have a reply subject in an unknown format. */
function renaming(connection: Connection): Connection {
  return intercepting(connection, (message) => {
    const reply = message.reply?.startsWith("$JS.ACK.") === true ? "$JS.ACK.unheard.of" : message.reply
    return { reply, subject: message.subject, data: message.data, headers: message.headers } as Msg // the fields that a tail reads
  })
}

/** Wraps a connection so that `change` rewrites or drops each incoming message. */
function intercepting(connection: Connection, change: (message: Msg) => Msg | undefined): Connection {
  const { nats } = connection
  const subscribe: NatsConnection["subscribe"] = (subject, options) =>
    nats.subscribe(subject, {
      ...options,
      callback: (error, message) => {
        const changed = change(message)
        if (changed !== undefined) void options?.callback?.(error, changed)
      },
    })
  const get = (_: NatsConnection, name: string | symbol): unknown => {
    const value: unknown = name === "subscribe" ? subscribe : Reflect.get(nats, name)
    return typeof value === "function" ? value.bind(nats) : value
  }
  return { ...connection, nats: new Proxy(nats, { get }) }
}

describe("a partition's log", () => {
  it("reports the number of pending entries", async () => {
    await using log = await makeLog(server)
    const append = appending(log)
    const count = 3000
    await Promise.all(Array.from({ length: count }, (_, i) => append(String(i))))
    const reader = following(log)
    await expect.poll(() => reader.entries.length, { timeout: 10_000 }).toBe(count)
    const { pending } = reader
    expect(pending.length).toBeGreaterThan(2)
    expect(pending).toEqual(pending.map(([seq]) => [seq, count - seq]))
    reader.tail.close()
  })

  it("acknowledges an entry with its position, and delivers it with the same bytes", async () => {
    await using log = await makeLog(server)
    const append = appending(log)
    const reader = following(log)
    expect(await append("one")).toEqual({ _tag: "Appended", seq: 1 })
    expect(await append("two")).toEqual({ _tag: "Appended", seq: 2 })
    await expect.poll(reader.seqs).toEqual([1, 2])
    expect(reader.entries.map((entry) => Buffer.from(entry.payload).toString())).toEqual(["one", "two"])
    expect(reader.entries.map(({ source }) => source)).toEqual(["client.c", "client.c"])
    const ms = Number((reader.entries[0]?.timeNs ?? 0n) / 1_000_000n)
    expect(Math.abs(ms - Date.now())).toBeLessThan(60_000)
    reader.tail.close()
  })

  it("is read from servers that use v2 ack subjects", async () => {
    await using newer = await startServer({ config: "feature_flags { js_ack_fc_v2: true }" })
    await using log = await makeLog(newer)
    const reader = following(log)
    const append = appending(log)
    // Enough data to trigger flow control.
    await Promise.all(Array.from({ length: 2000 }, () => append(Buffer.alloc(200))))
    await expect.poll(() => reader.entries.length).toBe(2000)
    expect([reader.tail.isReading, reader.entries[0]?.source]).toEqual([true, "client.c"])
    reader.tail.close()
  })

  it("is reported unavailable if deliveries have an unknown format", async () => {
    await using log = await makeLog(server)
    const reader = following({ ...log, connection: renaming(log.connection) })
    // The log is still empty.
    await expect.poll(() => reader.tail.isReading).toBe(true)
    await appending(log)("one")
    await expect.poll(() => reader.away).toEqual([expect.stringContaining("$JS.ACK.unheard.of")])
    for (let times = 0; times < 10; times++) {
      expect(reader.tail.isReading).toBe(false)
      await sleep(100)
    }
    expect([reader.away.length, reader.attached.length]).toEqual([1, 1])
    reader.tail.close()
  })

  it("rejects an append if it is full or the entry is too large", async () => {
    await using log = await makeLog(server, { maxBytes: 20_000, maxEntryBytes: 10_000 })
    const append = appending(log)
    expect(await append(Buffer.alloc(11_000))).toMatchObject({ _tag: "Refused", reason: "too-large" })
    expect(await append(Buffer.alloc(9_000))).toEqual({ _tag: "Appended", seq: 1 })
    expect(await append(Buffer.alloc(9_000))).toEqual({ _tag: "Appended", seq: 2 })
    expect(await append(Buffer.alloc(9_000))).toMatchObject({ _tag: "Refused", reason: "full" })
    expect(await append(Buffer.alloc(2_000_000))).toMatchObject({ _tag: "Refused", reason: "too-large" })
  })

  it("reports an unknown outcome if an append has no responders", async () => {
    await using log = await makeLog(server)
    const appender: Array<AppendResult> = []
    const other = openLogAppender(
      log.connection,
      { ...log, group: GroupName("nobody"), writer: { client: ClientId("c") } },
      (_, result) => appender.push(result),
    )
    other.append(Buffer.from("?"), 1)
    await expect.poll(() => appender[0]?._tag).toBe("Unknown")
  })

  it("resumes delivery after its server is killed and restarted", async () => {
    await using log = await makeLog(server)
    const reader = following(log)
    await appending(log)("one")
    await expect.poll(reader.seqs).toEqual([1])
    await server.kill("SIGKILL")
    await server.restart()
    expect(await retried(() => appending(log)("two"))).toMatchObject({ _tag: "Appended" })
    // A resent entry may be in the log twice.
    await expect.poll(() => reader.seqs().slice(0, 2), { timeout: 10_000 }).toEqual([1, 2])
    reader.tail.close()
  }, 20_000)

  it("resumes delivery after its server was paused", async () => {
    await using log = await makeLog(server)
    const reader = following(log)
    await appending(log)("one")
    const givenUp = disconnected(log.connection)
    await server.kill("SIGSTOP")
    await givenUp
    await server.kill("SIGCONT")
    expect(await retried(() => appending(log)("two"))).toMatchObject({ _tag: "Appended" })
    // A resent entry may be in the log twice.
    await expect.poll(() => reader.seqs().slice(0, 2), { timeout: 10_000 }).toEqual([1, 2])
    reader.tail.close()
  }, 20_000)

  it("is read without gaps if deliveries are lost between servers, including the last one", async () => {
    await using log = await makeLog(server)
    const lost = new Set([3, 4, 9])
    const reader = following({ ...log, connection: losing(log.connection, lost) })
    const append = appending(log)
    for (let i = 1; i <= 9; i++) await append(String(i))
    await expect.poll(reader.seqs, { timeout: 10_000 }).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
    expect(lost.size).toBe(0)
    reader.tail.close()
  })

  it("resumes delivery after its consumer is deleted", async () => {
    await using log = await makeLog(server)
    const reader = following(log)
    await appending(log)("one")
    await expect.poll(reader.seqs).toEqual([1])
    await deleteConsumers(log)
    await appending(log)("two")
    await expect.poll(reader.seqs, { timeout: 10_000 }).toEqual([1, 2])
    expect(reader.attached.length).toBeGreaterThan(1)
    reader.tail.close()
  }, 20_000)

  it("reports a new log id on attachment after it was deleted and recreated", async () => {
    await using log = await makeLog(server)
    const reader = following(log, () => 1)
    await expect.poll(() => reader.attached.length).toBe(1)
    const { streams } = await jetstreamManager(log.connection.nats)
    const { config } = await streams.info(log.stream)
    await streams.delete(log.stream)
    await streams.add({ ...config, metadata: { ...config.metadata, log_id: "another" } })
    reader.tail.reattach()
    await expect.poll(() => reader.attached.at(-1)?.logId).toBe("another")
    reader.tail.close()
  })

  it("is reported unavailable once after it was deleted", async () => {
    await using log = await makeLog(server)
    const reader = following(log)
    await expect.poll(() => reader.attached.length).toBe(1)
    const { streams } = await jetstreamManager(log.connection.nats)
    await streams.delete(log.stream)
    reader.tail.reattach()
    await expect.poll(() => reader.away.length).toBe(1)
    await sleep(500)
    expect(reader.away).toHaveLength(1)
    reader.tail.close()
  })

  it("starts delivery at the requested position, inclusive", async () => {
    await using log = await makeLog(server)
    const append = appending(log)
    for (const text of ["one", "two", "three"]) await append(text)
    const reader = following(log, () => 2)
    await expect.poll(reader.seqs).toEqual([2, 3])
    reader.tail.close()
  })

  it("delivers nothing after it was closed", async () => {
    await using log = await makeLog(server)
    const reader = following(log)
    await appending(log)("one")
    await expect.poll(reader.seqs).toEqual([1])
    reader.tail.close()
    await appending(log)("two")
    await sleep(100)
    expect(reader.seqs()).toEqual([1])
  })

  it("delivers the backlog and later entries in separate batches", async () => {
    await using log = await makeLog(server)
    const append = appending(log)
    for (let i = 0; i < 20; i++) await append("before")
    const batches: Array<ReadonlyArray<string>> = []
    const tail = openLogTail(
      log.connection,
      { ...log, from: () => 1 },
      {
        onLogInfo: () => void Promise.all(Array.from({ length: 20 }, () => append("after"))),
        onUnavailable: () => undefined,
        onEntries: (batch) => batches.push(batch.map(({ payload }) => Buffer.from(payload).toString())),
      },
    )
    await expect.poll(() => batches.flat().length).toBe(40)
    const mixed = batches.filter((batch) => new Set(batch).size > 1)
    expect([mixed, batches.flat().filter((payload) => payload === "before").length]).toEqual([[], 20])
    tail.close()
  })

  it("delivers thousands of entries in order", async () => {
    await using log = await makeLog(server, { maxBytes: 64 * 1024 ** 2 })
    const append = appending(log)
    await Promise.all(Array.from({ length: 5000 }, (_, i) => append(`entry ${i}`)))
    const reader = following(log, () => 1)
    await expect.poll(() => reader.entries.length, { timeout: 10_000 }).toBe(5000)
    expect(reader.seqs()).toEqual(Array.from({ length: 5000 }, (_, i) => i + 1))
    reader.tail.close()
  }, 20_000)
})

async function disconnected({ nats }: Connection): Promise<void> {
  for await (const { type } of nats.status()) if (type === "disconnect") return
}

/** Retries until the append is acknowledged: messages sent while disconnected are lost. */
async function retried(append: () => Promise<AppendResult>): Promise<AppendResult> {
  for (;;) {
    const result = await Promise.race([append(), sleep(500)])
    if (result !== undefined && result._tag === "Appended") return result
  }
}
