import {
  BatchWriter,
  ClientId,
  decodeVoteStatement,
  decodeVote,
  encodeIntoSharedBuffer,
  CORE_ENTRIES,
} from "@lockstep/core"
import { GroupName, Partition, type SessionId } from "@lockstep/core"
import { type Connection, openLogAppender, openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Ledger } from "./ledger.ts"
import { ledgers } from "./load.ts"

const client = ClientId("crqhmv-by-hand")

describe("a batch that is resent with the same number", () => {
  it("is not executed again, even after a log purge and a server restart", async () => {
    await using group = await ProcessGroup.start(ledgers())
    await using connection = await openConnection({ servers: group.server.url, name: "test" })
    const votes = votesOf(connection)
    const append = appenderOf(connection)

    append(CORE_ENTRIES.encode("Opening", { client, number: 0 }))
    await expect.poll(() => votes.length, { timeout: 60_000 }).toBe(3)
    const [session] = votes.splice(0).map((vote) => vote.session)
    if (session === undefined) throw new Error("the opening was answered")

    append(recording("once", session))
    await expect.poll(() => votes.length, { timeout: 60_000 }).toBe(3)
    const first = votes.splice(0)
    const [seq = 0, ...others] = new Set(first.map((vote) => vote.seq))
    expect([seq > session, others]).toEqual([true, []])

    const { streams } = await jetstreamManager(connection.nats)
    expect(await streams.purge("LOG_main_0", { seq })).toMatchObject({ purged: seq - 1 })
    const back = new Promise<void>((resolve) => connection.onReconnect(resolve))
    await group.server.kill("SIGKILL")
    await group.server.restart()
    await back
    append(recording("once", session))
    await expect.poll(() => votes.length, { timeout: 60_000 }).toBe(3)
    expect(votes).toEqual(first)

    await using caller = await group.connect()
    expect(await caller.actor(Ledger, "key").entries(0)).toEqual(["once"])
  })
})

/** Collects the statements that replicas send to the test's client. */
function votesOf(connection: Connection): Array<ReturnType<typeof decodeVoteStatement>> {
  const votes: Array<ReturnType<typeof decodeVoteStatement>> = []
  connection.subscribe(`vote.main.*.${client}`, (_, bytes) => {
    votes.push(decodeVoteStatement(decodeVote(bytes).statement))
  })
  return votes
}

function appenderOf(connection: Connection): (payload: Uint8Array) => void {
  const log = { group: GroupName("main"), partition: Partition(0), writer: { client } }
  const appender = openLogAppender(connection, log, () => undefined)
  let token = 0
  return (payload) => appender.append(payload, token++)
}

function recording(id: string, session: SessionId): Uint8Array {
  const batch = new BatchWriter()
  batch.add("test/Ledger", "record", "key", encodeIntoSharedBuffer([id]), undefined)
  return batch.seal({ client, session, number: 1, settledBelow: 0 })
}
