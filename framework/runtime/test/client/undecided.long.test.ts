import {
  type Client,
  connect,
  Diverged,
  type Host,
  host,
  NoQuorum,
  OutcomeUnknown,
  Overloaded,
  SessionExpired,
} from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { Book, Counter, LyingCounter, Turnstile } from "../actors.ts"
import { caughtUp, equal } from "../../../../test/groups/hosts.ts"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const replicas = ["r0", "r1", "r2"]

let server: Server
let hosts: Array<Host>
let client: Client

beforeEach(async () => {
  server = await startServer()
  hosts = await Promise.all(replicas.map((replica) => start(replica)))
  await caughtUp(hosts)
  client = await connect({ servers: server.url, limits: { deadlineMs: 1500, undecidedMax: 2 } })
})

afterEach(async () => {
  await client.close()
  await Promise.all(hosts.map((running) => running.drain()))
  await server.stop()
})

function start(replica: string, actors = [Counter, Turnstile]): Promise<Host> {
  return host({ servers: server.url, actors, replica, create: { replicas }, determinism: "guarded" })
}

async function stop(...indexes: ReadonlyArray<number>): Promise<void> {
  for (const index of indexes) await hosts[index]?.drain()
}

/** Returns the call's rejection, which must be an instance of `kind`. */
async function undecided<Kind extends Error>(
  kind: new (...args: Array<never>) => Kind,
  call: Promise<unknown>,
): Promise<Kind> {
  const error = await rejection(call)
  if (error instanceof kind) return error
  throw new TypeError(`a ${kind.name} was expected, not ${error.name}: ${error.message}`)
}

describe("a call with too few replies", () => {
  it("fails with NoQuorum, which lists the replies and the missing replicas", async () => {
    const counter = client.actor(Counter, "c")
    expect(await counter.add(1)).toBe(1)
    await stop(1, 2)
    const error = await undecided(NoQuorum, counter.add(2))
    expect(error).toMatchObject({ needed: 2, missing: ["r1", "r2"], tookEffect: "unknown" })
    expect(error.testimonies).toMatchObject([
      { replica: "r0", seq: error.seq, outcome: { _tag: "Returned", value: 3 } },
    ])
    expect(error.message).toMatch(/r0 answered 3 .*at position \d+, r1 did not reply, r2 did not reply\./)
    expect(error.message).toMatch(/retry\(error\) to wait for the result/)
  })

  it("fails a retry at once after its client is closed", async () => {
    const counter = client.actor(Counter, "closed")
    await stop(1, 2)
    const error = await undecided(NoQuorum, counter.add(1))
    await client.close()
    await using other = await connect({ servers: server.url })
    expect(await rejection(other.retry(error))).toBe(error)
  })

  it("succeeds on retry once the replicas are back, and is executed once", async () => {
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await stop(1, 2)
    const error = await undecided(NoQuorum, counter.add(2))
    hosts.push(await start("r1"))
    // Concurrent retries, for example from a waiting request and from a background job.
    expect(await Promise.all([client.retry(error), client.retry(error)])).toEqual([3, 3])
    expect(await client.retry(error)).toBe(3)
    expect(await counter.read()).toBe(3)
  })

  it("can be retried while the client remembers it, and fails with SessionExpired afterwards", async () => {
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await stop(1, 2)
    const add = () => undecided(NoQuorum, counter.add(2))
    const [first, , third] = [await add(), await add(), await add()]
    hosts.push(await start("r1"))
    const expired = await undecided(SessionExpired, client.retry(first))
    expect(expired.tookEffect).toBe("unknown")
    // A generic error handler may retry any error. No command is reissued.
    expect(await rejection(client.retry(expired as unknown as NoQuorum))).toBe(expired)
    expect(await client.retry(third)).toBe(7)
  })
})

describe("a call while the log is unavailable", () => {
  it("fails with OutcomeUnknown, and a retry settles it once the log is back", async () => {
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    await server.kill()
    const error = await undecided(OutcomeUnknown, counter.add(2))
    expect(error).toMatchObject({ tookEffect: "unknown", missing: replicas, testimonies: [] })
    expect(error.message).toMatch(
      /The log did not confirm the command in time.*r0 did not reply.*retry\(error\)/,
    )
    await server.restart()
    await expect.poll(() => client.retry(error).catch(() => "not yet"), { timeout: 60_000 }).toBe(3)
    expect(await counter.read()).toBe(3)
  })

  it("fails with Overloaded if nothing was sent yet", async () => {
    await server.kill()
    const error = await undecided(Overloaded, client.actor(Counter, "c").add(2))
    expect(error.tookEffect).toBe("no")
    await server.restart()
    await expect
      .poll(
        () =>
          client
            .actor(Counter, "c")
            .add(1)
            .catch(() => "not yet"),
        { timeout: 60_000 },
      )
      .toBe(1)
  })
})

describe("a full log", () => {
  it("rejects a command, and the caller learns that it was not executed", async () => {
    const create = { replicas: ["r0", "r1", "r2"], log: { maxBytes: 100_000 } }
    const small = { servers: server.url, group: "small", actors: [Book] }
    hosts.push(...(await Promise.all(replicas.map((replica) => host({ ...small, replica, create })))))
    await using caller = await connect({ servers: server.url, group: "small" })
    let pages = 0
    const fill = async () => {
      for (;;) pages = await caller.actor(Book, "b").write("x".repeat(20_000))
    }
    const error = await undecided(Overloaded, fill())
    expect(error.tookEffect).toBe("no")
    expect(error.message).toMatch(
      /^The log refused the command: the log is full: truncate the log or raise log\.maxBytes\. The command was not executed; retry when that is resolved\.$/,
    )
    await equal(hosts.slice(-3))
    expect(hosts.at(-1)?.status[0]?.executed).toBe(pages / 20_000)
  })
})

describe("replicas that disagree", () => {
  it("without a majority fail the call with Diverged, which lists each result", async () => {
    const error = await undecided(Diverged, client.actor(Turnstile, "t").ticket())
    expect(error).toMatchObject({ tookEffect: "unknown", missing: [] })
    expect(error.testimonies.map(({ replica }) => replica).toSorted()).toEqual(replicas)
    expect(error.message).toMatch(/r0 answered \d+ .*at position \d+.*an operator must investigate/)
    expect(await client.actor(Counter, "c").add(1)).toBe(1)
  })

  it("with a majority are outvoted, and the caller is notified", async () => {
    await stop(2)
    hosts.push(await start("r2", [LyingCounter, Turnstile]))
    await caughtUp(hosts)
    const dissents: Array<string> = []
    const onDissent = (dissent: { readonly replica: string }) => dissents.push(dissent.replica)
    await using caller = await connect({ servers: server.url, onDissent })
    expect(await caller.actor(Counter, "c").add(1)).toBe(1)
    await expect.poll(() => dissents, { timeout: 60_000 }).toEqual(["r2"])
    expect(caller.counts.dissents).toEqual(new Map([["r2", 1]]))
  })
})
