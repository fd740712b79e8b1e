import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { type AddressInfo, connect as dial, createServer } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ClientId, GroupName, Partition } from "@lockstep/core"
import { append, openConnection, readStreamState, startServer } from "@lockstep/nats"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { truncateLogs } from "lockstep/admin"
import { expect, it } from "vitest"
import { skipCall } from "../src/skip/decision.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const REPLICAS = ["r0", "r1", "r2"]
const LOG = { group: GroupName("main"), partition: Partition(0) }
const CALL_BYTES = 20_000

@Replicated({ name: "Scale", version: 1, mode })
class Scale {
  @Command()
  weigh(text: string): number {
    return text.length
  }
}

/** Returns the number of bytes that a server sends to `work`, which gets the URL of a relay. */
async function bytesReadBy(url: string, work: (servers: string) => Promise<unknown>): Promise<number> {
  let bytes = 0
  const relay = createServer((near) => {
    const far = dial(Number(new URL(url).port), "127.0.0.1")
    far.on("data", ({ length }: Buffer) => (bytes += length))
    near
      .on("error", () => undefined)
      .pipe(far.on("error", () => undefined))
      .pipe(near)
  }).listen(0, "127.0.0.1")
  await once(relay, "listening")
  await work(`nats://127.0.0.1:${(relay.address() as AddressInfo).port}`).finally(() => relay.close()) // a TCP listener
  return bytes
}

/** Measures a group whose log has this many calls. Its state does not depend on them. */
async function measure(calls: number): Promise<Record<"replica" | "skip" | "truncation", number>> {
  await using stack = new AsyncDisposableStack()
  const folder = stack.adopt(mkdtempSync(join(tmpdir(), "lockstep-age-")), (one) =>
    rmSync(one, { recursive: true }),
  )
  const { url } = stack.use(await startServer())
  const create = { replicas: REPLICAS, checkpointEveryBatches: 10 }
  const start = async (replica: string, servers = url) =>
    stack.use(await host({ servers, actors: [Scale], replica, dataDir: join(folder, replica), create }))
  const voters = await Promise.all([start("r0"), start("r1")])
  const scale = stack.use(await connect({ servers: url })).actor(Scale, "a")
  for (let i = 0; i < calls; i++) await scale.weigh("x".repeat(CALL_BYTES))
  const connection = stack.use(await openConnection({ servers: url, name: "test" }))
  const readLastSeq = async (): Promise<number> => (await readStreamState(connection, "LOG_main_0")).lastSeq
  const end = await readLastSeq()
  await expect.poll(() => voters[0].status[0]?.durable).toBeGreaterThan(end - 20)

  const replica = await bytesReadBy(url, async (servers) => {
    const added = await start("r2", servers)
    await expect.poll(() => added.status[0]?.caughtUp, { timeout: 20_000 }).toBe(true)
    await added.drain()
  })

  // An outage: the replicas are down, and callers go on appending.
  await Promise.all(voters.map((voter) => voter.drain()))
  for (let i = 0; i < calls; i++)
    await append(connection, { ...LOG, writer: { client: ClientId("retry") } }, Buffer.alloc(CALL_BYTES))
  const skip = await bytesReadBy(url, async (servers) => {
    await using operator = await openConnection({ servers, name: "test" })
    const target = { partition: 0, seq: Math.floor(end / 2), index: 0 }
    await expect(skipCall(operator, { group: "main", mode, target, dryRun: true })).rejects.toThrow(
      "a durable checkpoint covers the call",
    )
  })
  const truncation = await bytesReadBy(url, async (servers) => {
    const [log] = await truncateLogs({ servers, mode, marginEntries: 0 })
    expect(log?.firstSeq).toBeGreaterThan(end - 20)
  })
  return { replica, skip, truncation }
}

it("lets a new replica, skip and truncation read at most twice the bytes of ten times the log", async () => {
  const [short, long] = [await measure(55), await measure(555)]
  expect.soft(long.replica).toBeLessThanOrEqual(2 * short.replica)
  expect.soft(long.skip).toBeLessThanOrEqual(2 * short.skip)
  expect.soft(long.truncation).toBeLessThanOrEqual(2 * short.truncation)
}, 120_000)
