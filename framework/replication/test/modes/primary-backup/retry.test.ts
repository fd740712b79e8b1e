import {
  BatchWriter,
  ByteWriter,
  ClientId,
  decodeVote,
  encode,
  encodeIntoSharedBuffer,
  encodeVote,
  ReplicaId,
  SESSION_LIMITS,
  SessionId,
  writeReturnedOutcome,
  CORE_ENTRIES,
} from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decode, encode as encodeWith } from "@lockstep/core/codec"
import { Reply, ClientRequest } from "../../../src/modes/primary-backup/request.ts"
import { Cluster } from "../../harness/cluster.ts"

const UNKNOWN = { _tag: "OutcomeUnknown", tookEffect: "unknown" }
const returned = (value: unknown) => ({ outcome: { _tag: "Returned", value } })

/** The first primary executes a command and dies. The second primary has no record of it. */
function lostOnce() {
  const group = new Cluster(primaryBackup({ replication: "synchronous", inSyncMin: 2 }))
  group.advance(1000)
  group.call("add", "a", 1)
  const primary = group.primary ?? ReplicaId("none")
  const backups = group.names.filter((name) => name !== primary)
  group.network.partition([
    [primary, "c"],
    [...backups, "log"],
  ])
  const lost = group.call("add", "a", 10)
  group.advance(3000)
  group.stop(primary)
  group.network.partition([])
  group.advance(2000)
  const second = group.primary ?? ReplicaId("none")
  const third = backups.find((name) => name !== second) ?? ReplicaId("none")
  return { group, primary, lost, second, third }
}

/** Delivers arbitrary reply bytes to the client. */
function deliver(group: Cluster, from: ReplicaId, bytes: Uint8Array): void {
  group.client.step({ _tag: "Reply", from, bytes, nowMs: group.nowMs })
  group.run()
}

describe("a retried command that a dead primary may have executed", () => {
  it("stays undecided while the new primary refuses it, until a primary executes it", () => {
    const { group, primary, lost, third } = lostOnce()
    expect(lost.error).toMatchObject(UNKNOWN)
    group.stop(third)
    group.advance(1000)
    const refused = group.retry(lost)
    group.advance(4000)
    expect(refused.error).toMatchObject(UNKNOWN)
    expect(group.call("add", "a", 100).error).toMatchObject({ _tag: "NotEnoughReplicas", tookEffect: "no" })
    const { primary: next } = group
    group.start(third)
    group.start(primary)
    group.advance(3000)
    expect(group.primary).toBe(next)
    const again = group.retry(refused)
    group.advance(500)
    expect(again).toEqual(returned(11))
  })

  it("stays undecided if no replica accepts it before the deadline", () => {
    const { group, lost, second, third } = lostOnce()
    for (const name of [second, third]) group.stop(name)
    const late = group.retry(lost)
    group.advance(60_000)
    expect(late.error).toMatchObject(UNKNOWN)
  })

  it("stays undecided if the client is closed", () => {
    const { group, lost, second, third } = lostOnce()
    for (const name of [second, third]) group.stop(name)
    const closed = group.retry(lost)
    group.client.step({ _tag: "Close", nowMs: group.nowMs })
    expect(closed.error).toMatchObject(UNKNOWN)
  })
})

describe("a command that reaches a restarted primary", () => {
  it("is executed only by the next primary", () => {
    const group = new Cluster(primaryBackup({ replication: "synchronous" }))
    group.advance(1000)
    group.call("add", "a", 1)
    const primary = group.primary ?? ReplicaId("none")
    group.stop(primary)
    group.start(primary)
    const call = group.call("add", "a", 10)
    group.advance(3000)
    expect(call).toEqual(returned(11))
  })
})

describe("a reply", () => {
  it("to a superseded attempt is ignored, because its result may be lost", () => {
    const { group, lost, second, third } = lostOnce()
    group.network.cut.add(third)
    const again = group.retry(lost)
    const term = group.term(second)?.term ?? 0
    const writer = new ByteWriter(16)
    writeReturnedOutcome(writer, encode(99))
    const outcomes = writer.take()
    for (let number = 0; number < 5; number++) {
      const about = { session: 1, number, count: 1, position: 3, term: term - 1 } as const
      const reply = encodeWith(Reply, { _tag: "Answered", ...about })
      for (const bytes of encodeVote(second, reply, outcomes)) deliver(group, second, bytes)
    }
    expect(again).toEqual({})
    group.network.cut.delete(third)
    group.advance(3000)
    expect(again).toEqual(returned(11))
  })
})

describe("a refusal", () => {
  it("from an earlier term than the command's is ignored", () => {
    const { group, second, third } = lostOnce()
    group.network.cut.add(third)
    const call = group.call("add", "a", 1)
    const term = group.term(second)?.term ?? 0
    // Cover every number that the client has used for commands and openings.
    for (let number = 0; number < 5; number++) {
      const about = { reason: "Overloaded", detail: "", number, term: term - 1 } as const
      const reply = encodeWith(Reply, { _tag: "Refused", ...about })
      for (const bytes of encodeVote(second, reply, Buffer.alloc(0))) deliver(group, second, bytes)
    }
    expect(call).toEqual({})
  })
})

describe("a call that is retried twice at once", () => {
  it("fails the first retry with OutcomeUnknown and returns the result to the second", () => {
    const { group, lost } = lostOnce()
    expect(lost.error).toMatchObject(UNKNOWN)
    group.network.cut.add("c")
    const [first, second] = [group.retry(lost), group.retry(lost)]
    expect(first.error).toMatchObject(UNKNOWN)
    group.network.cut.clear()
    group.advance(3000)
    expect(second).toEqual(returned(11))
  })
})

describe("an executed command whose reply was lost", () => {
  it("is not reported as refused by a primary that has evicted its session", () => {
    const sessionLimits = { ...SESSION_LIMITS, sessionsMax: 1 }
    const group = new Cluster(primaryBackup({ replication: "semi-synchronous", acknowledgements: 2 }), {
      sessionLimits,
    })
    group.advance(1000)
    const primary = group.primary ?? ReplicaId("none")
    let copies = 0
    const ask = (client: ClientId, envelope: Uint8Array) => {
      const bytes = encodeWith(ClientRequest, { _tag: "Execute", client, term: 1, copy: copies++, envelope })
      group.tell(primary, { _tag: "Message", bytes })
      return decode(
        Reply,
        Buffer.from(decodeVote(group.seen.sent.at(-1)?.bytes ?? Buffer.of()).statement, "latin1"),
      )
    }
    const [first, second] = [ClientId("first"), ClientId("second")]
    const opened = ask(first, CORE_ENTRIES.encode("Opening", { client: first, number: 0 }))
    const session = SessionId(opened._tag === "Answered" ? opened.session : 0)
    const writer = new BatchWriter()
    writer.add("Counter", "add", "a", encodeIntoSharedBuffer([1]), undefined)
    const batch = writer.seal({ client: first, session, number: 1, settledBelow: 0 })
    expect(ask(first, batch)).toMatchObject({ _tag: "Answered", number: 1 })
    ask(second, CORE_ENTRIES.encode("Opening", { client: second, number: 0 }))
    // The primary can no longer write or confirm that it is still the primary.
    group.network.partition([[primary, "c"], group.names.filter((name) => name !== primary)])
    group.advance(3000)
    const sent = group.seen.sent.length
    expect(ask(first, batch)).toMatchObject({ _tag: "Answered", number: 1 })
    expect(group.seen.sent.length).toBeGreaterThan(sent)
  })

  it("is not executed again if the network duplicates its request after its session was evicted", () => {
    const sessionLimits = { ...SESSION_LIMITS, sessionsMax: 1 }
    const group = new Cluster(primaryBackup({ replication: "synchronous" }), { sessionLimits })
    group.advance(1000)
    group.call("add", "a", 1)
    const primary = group.primary ?? ReplicaId("none")
    group.network.isSlow = () => true
    const call = group.call("add", "a", 10)
    const { slow: request } = group.network
    group.network.isSlow = () => false
    group.network.mute = primary
    group.deliver(request)
    const client = ClientId("other")
    const envelope = CORE_ENTRIES.encode("Opening", { client, number: 0 })
    const bytes = encodeWith(ClientRequest, { _tag: "Execute", client, term: 1, copy: 0, envelope })
    group.tell(primary, { _tag: "Message", bytes })
    group.network.mute = undefined
    group.deliver(request)
    group.advance(3000)
    expect(group.call("get", "a")).toEqual(returned(11))
    expect(call.error).toMatchObject({ _tag: "SessionExpired" })
  })
})
