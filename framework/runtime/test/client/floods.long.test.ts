import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { decodeVoteStatement, decodeVote, encode, encodeVoteRequest } from "@lockstep/core"
import { connect } from "lockstep"
import { type Development, develop } from "lockstep/develop"
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest"
import { Book, Counter } from "../actors.ts"
import { caughtUp } from "../../../../test/groups/hosts.ts"
import { command, type Intruder, intrude } from "../host/intruder.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const MIB = 1024 ** 2
setFlagsFromString("--expose-gc")
const collect = runInNewContext("gc") as () => void // exposed by that flag

let group: Development
let intruder: Intruder

beforeAll(async () => {
  group = await develop([Book, Counter])
  await caughtUp(group.hosts)
  intruder = await intrude(group.servers)
})

afterEach(async () => {
  await using client = await connect({ servers: group.servers })
  expect(await client.actor(Counter, "real").add(0)).toBe(0)
})

afterAll(async () => {
  await intruder[Symbol.asyncDispose]()
  await group.close()
})

it("a hundred simultaneous requests for a result of megabytes get only a few replies", async () => {
  const { client, session, connection } = intruder
  const commands = Array.from({ length: 8 }, () => command({ args: encode([MIB - 100]) }))
  const methods = [{ type: "test/Book", member: "print" }]
  /** Keyed by batch number. */
  const bytesOfVotes = new Map<number, number>()
  connection.subscribe(`vote.main.r0.${intruder.client}`, (_, bytes) => {
    const { number } = decodeVoteStatement(decodeVote(bytes).statement)
    bytesOfVotes.set(number, (bytesOfVotes.get(number) ?? 0) + bytes.length)
  })
  const heard = (number: number) =>
    expect.poll(() => bytesOfVotes.get(number), { timeout: 60_000 }).toBeGreaterThan(0)
  await intruder.append(intruder.batch({ number: 1, methods, commands }))
  await heard(1)
  for (let i = 0; i < 100; i++)
    connection.publish("ask.main.0.r0", encodeVoteRequest({ client, session, number: 1, wants: "bytes" }))
  await connection.flush()
  await intruder.append(intruder.batch({ number: 9 }))
  await heard(9) // so all earlier replies have arrived
  expect(bytesOfVotes.get(1)).toBeGreaterThan(8 * MIB)
  expect(bytesOfVotes.get(1)).toBeLessThan(200 * MIB)
})

it("resending a batch with a result of megabytes does not exhaust the replicas' memory", async () => {
  const { client, session, connection } = intruder
  const commands = Array.from({ length: 8 }, () => command({ args: encode([MIB - 100]) }))
  const batch = intruder.batch({ number: 20, methods: [{ type: "test/Book", member: "print" }], commands })
  let isHeard = false
  connection.subscribe(`vote.main.r0.${intruder.client}`, (_, bytes) => {
    isHeard ||= decodeVoteStatement(decodeVote(bytes).statement).number === 30
  })
  const beforeKb = process.resourceUsage().maxRSS
  for (let i = 0; i < 300; i++) connection.publish(`cmd.main.0.client.${intruder.client}`, batch)
  connection.publish(`cmd.main.0.client.${intruder.client}`, intruder.batch({ number: 30 }))
  const heard = (): boolean => {
    connection.publish("ask.main.0.r0", encodeVoteRequest({ client, session, number: 30, wants: "bytes" }))
    return isHeard
  }
  await expect.poll(heard, { timeout: 60_000 }).toBe(true)
  expect(process.resourceUsage().maxRSS - beforeKb).toBeLessThan(1024 ** 2)
})

it("an endless fragmented message from a replica does not exhaust its peers' memory", async () => {
  collect()
  const before = process.memoryUsage().arrayBuffers
  const part = Buffer.alloc(MIB / 2 + 9)
  part[0] = 0x58
  for (let i = 0; i < 400; i++) {
    part.writeUInt32LE((i * MIB) / 2, 1)
    part.writeUInt32LE(2 ** 32 - 1, 5)
    intruder.connection.publish("peer.main.0.r0", part)
    if (i % 20 === 0) await intruder.connection.flush()
  }
  await intruder.connection.flush()
  await new Promise((resolve) => setTimeout(resolve, 200))
  collect()
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(100 * MIB)
})
