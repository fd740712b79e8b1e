import {
  decodeVoteStatement,
  decodeVote,
  digest,
  Diverged,
  encodeVoteStatement,
  encodeVote,
  NoQuorum,
  OutcomeUnknown,
  Overloaded,
  ReplicaId,
  SessionExpired,
} from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine, LyingCounter, ThrowingCounter } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { crowdOut, FORGETFUL } from "../../harness/sessions.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]

function world(limits = {}): Cluster {
  return new Cluster(byzantine, { limits, sessionLimits: FORGETFUL })
}

/** Returns a cluster with an open session, so that the next log entry is the test's. */
function opened(limits = {}): Cluster {
  const w = world(limits)
  w.client.issue("get", "warm")
  w.run()
  return w
}

describe("a state machine client", () => {
  it("opens a session, then sends the commands of one tick in one entry", () => {
    const w = world()
    const calls = [
      w.client.issue("add", "a", 1),
      w.client.issue("add", "a", 2),
      w.client.issue("add", "b", 5),
    ]
    w.run()
    expect(calls.map(value)).toEqual([1, 3, 5])
    expect(w.log.entries).toHaveLength(2)
    expect(calls.map((call) => call.settled)).toEqual([1, 1, 1])
  })

  it("decides on the second matching vote, not the first", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    w.vote()
    expect(call.settled).toBe(0)
    w.read(r2)
    w.vote()
    expect(value(call)).toBe(1)
  })

  it("decides on one vote under the crash fault model", () => {
    const w = new Cluster(stateMachine({ faults: 1, faultModel: "crash" }))
    const call = w.client.issue("add", "a", 1)
    w.run([r1])
    expect(value(call)).toBe(1)
  })

  it("uses another replica's vote under the crash fault model if the first has undecodable outcomes", () => {
    const w = new Cluster(stateMachine({ faults: 1, faultModel: "crash" }))
    w.client.issue("get", "warm")
    w.run()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    for (const message of w.network.toClient.splice(0)) {
      const { statement } = decodeVote(message.bytes)
      const garbage = Buffer.from([0xff])
      const said = encodeVoteStatement({ ...decodeVoteStatement(statement), outcomes: digest(garbage) })
      for (const bytes of encodeVote(r0, said, garbage)) w.network.toClient.push({ from: r0, bytes })
    }
    w.vote()
    expect(call.settled).toBe(0)
    w.read(r1)
    w.run([r1])
    expect(value(call)).toBe(1)
  })

  it("accepts f+1 matching votes and reports the dissenting replica", () => {
    const w = opened()
    w.restart(r1, { actors: [LyingCounter] })
    w.run()
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(value(call)).toBe(1)
    expect(w.seen.dissents.map((dissent) => dissent.replica)).toEqual([r1])
    expect(w.client.protocol.counts.dissents.get(r1)).toBe(1)
  })

  it("also reports a dissent that arrives after the decision", () => {
    const w = opened()
    w.restart(r2, { actors: [LyingCounter] })
    w.run()
    w.client.issue("add", "a", 1)
    w.run([r0, r1])
    expect(w.seen.dissents).toHaveLength(0)
    w.read(r2)
    w.vote()
    expect(w.seen.dissents.map((dissent) => dissent.replica)).toEqual([r2])
  })

  it("fails with Diverged and each replica's outcome as soon as no two votes can match", () => {
    const w = opened()
    w.restart(r1, { actors: [LyingCounter] })
    w.restart(r2, { actors: [ThrowingCounter] })
    w.run()
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(call.error).toBeInstanceOf(Diverged)
    const diverged = call.error as Diverged
    expect(diverged.testimonies.map(({ replica, outcome }) => [replica, outcome])).toEqual([
      [r0, { _tag: "Returned", value: 1 }],
      [r1, { _tag: "Returned", value: 1001 }],
      [r2, { _tag: "Threw", code: "Broken", data: undefined }],
    ])
  })

  it("fails with NoQuorum at the deadline if the command is in the log, and a retry gets the result", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.run([r0])
    for (let i = 0; i < 11; i++) {
      w.tick(100)
      w.run([r0])
    }
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect((call.error as NoQuorum).missing).toEqual([r1, r2])
    w.read(r1)
    w.network.toClient.length = 0
    const again = w.client.retry(call)
    w.run()
    expect(value(again)).toBe(1)
    const get = w.client.issue("get", "a")
    w.run()
    expect(value(get)).toBe(1)
  })

  it("includes the log's last error if the append was left in doubt", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    const token = w.network.toLog[0]?.token ?? 0
    w.network.toLog.length = 0
    w.client.step({ _tag: "AppendUnknown", token, detail: "no leader (10009)", nowMs: w.nowMs })
    w.tick(1001)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(call.error?.message).toContain(
      "did not confirm the command in time (last error: no leader (10009))",
    )
  })

  it("fails with OutcomeUnknown if the log never confirmed the command", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.network.toLog.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(call.settled).toBe(1)
  })

  it("resends an unconfirmed entry, which is executed once", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append("silent")
    w.tick(1001)
    expect(w.network.toLog).toHaveLength(1)
    w.run()
    expect(value(call)).toBe(1)
    const get = w.client.issue("get", "a")
    w.run()
    expect(value(get)).toBe(1)
    expect(w.replica(r0).status.repeated).toBe(1)
  })

  it("does not back off while an idle log loses its entry", () => {
    const w = opened({ deadlineMs: 60_000 })
    w.client.issue("add", "a", 1)
    w.client.flush()
    for (let ms = 0; ms < 20_000; ms += 100) {
      w.tick(100)
      w.client.step({ _tag: "Roster", roster: w.membership.roster, isLogBusy: false, nowMs: w.nowMs })
    }
    expect(w.network.toLog.length).toBeGreaterThanOrEqual(10)
  })

  it("opens its session within two seconds of the replicas' return, however long they were away", () => {
    const w = world({ deadlineMs: 60_000 })
    const call = w.client.issue("add", "a", 1)
    w.advance(16_000, [])
    for (const name of w.names) w.read(name)
    w.network.toClient.length = 0
    w.advance(2100)
    expect(value(call)).toBe(1)
  })

  it("replaces an opening soon if only unequal votes show that the log has it", () => {
    const w = world({ deadlineMs: 60_000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    for (let i = 0; i < 160; i++) w.tick(100)
    // The log stores two copies of the latest opening, and acknowledges neither.
    const { bytes } = w.network.toLog.splice(0).at(-1)!
    w.put(bytes)
    w.put(bytes)
    for (const name of w.names) w.read(name)
    w.vote(0) // r0, on the first copy
    w.vote(2) // r1, on the second
    w.network.toClient.length = 0
    w.advance(2100)
    expect(value(call)).toBe(1)
  })

  it("requests missing votes instead of resending a confirmed entry", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    w.network.toClient.length = 0
    w.tick(101)
    expect(w.network.toLog).toHaveLength(0)
    expect(w.network.toReplica.map((ask) => ask.to)).toEqual([r0, r1, r2])
    w.run()
    expect(value(call)).toBe(1)
  })

  it("fetches a large result from another replica if the designated one is silent, without re-executing", () => {
    const w = opened()
    const call = w.client.issue("text", "a", 200_000)
    w.client.flush()
    w.append()
    const designated = w.log.entries.length % 3
    const others = w.names.filter((_, i) => i !== designated)
    for (const name of others) w.read(name)
    while (w.network.toClient.length > 0) w.vote()
    expect(call.settled).toBe(0)
    w.tick(21)
    expect(w.network.toReplica).toHaveLength(1)
    w.run(others)
    expect(value(call)).toBe("x".repeat(200_000))
  })

  it("does not resend or request votes while messages from the server are still in transit", () => {
    const w = opened({ deadlineMs: 60_000 })
    const call = w.client.issue("text", "a", 200_000)
    w.client.flush()
    w.append("silent")
    const sentMs = w.nowMs
    const hear = (nowMs: number, heardMs: number): void =>
      w.client.step({ _tag: "Tick", nowMs: sentMs + nowMs, heardMs: sentMs + heardMs })
    hear(30_000, 99)
    expect([w.network.toReplica, w.network.toLog]).toEqual([[], []])
    hear(30_001, 101)
    expect(w.network.toReplica.map(({ to }) => to)).toEqual([r0, r1, r2])
    expect(w.network.toLog).toEqual([])
    hear(30_002, 1001)
    expect(w.network.toLog).toHaveLength(1)
    w.run()
    expect(value(call)).toBe("x".repeat(200_000))
  })

  it("requests votes from all replicas, then a large result from one", () => {
    const w = opened()
    const call = w.client.issue("text", "a", 200_000)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    w.network.toClient.length = 0
    w.tick(101)
    while (w.network.toReplica.length > 0) w.ask()
    expect(w.network.toClient.map(({ bytes }) => bytes.length > 200_000)).toEqual([false, false, false])
    while (w.network.toClient.length > 0) w.vote()
    w.tick(21)
    expect(w.network.toReplica).toHaveLength(1)
    w.run()
    expect(value(call)).toBe("x".repeat(200_000))
  })

  it.each([
    { size: 8000, copies: 3 },
    { size: 9000, copies: 2 },
    { size: 70_000, copies: 1 },
  ])("receives a result of $size bytes from $copies of three voters, who take turns", ({ size, copies }) => {
    const w = opened()
    const senders = w.names.flatMap(() => {
      w.client.issue("text", "a", size)
      w.client.flush()
      w.append()
      for (const name of w.names) w.read(name)
      const full = w.network.toClient.filter(({ bytes }) => bytes.length > size)
      w.run()
      return full.map(({ from }) => from)
    })
    expect(senders.toSorted()).toEqual(w.names.flatMap((name) => Array(copies).fill(name)))
  })

  it.each([
    { model: "byzantine", faults: 1 },
    { model: "byzantine", faults: 2 },
    { model: "crash", faults: 2 },
  ] as const)(
    "needs no request for 9 kB of results while $faults $model voters are down",
    ({ model, faults }) => {
      const w = new Cluster(stateMachine({ faults, faultModel: model }))
      for (const name of w.names.slice(0, faults)) w.stop(name)
      for (const _ of w.names) expect(value(w.call("text", "a", 9000))).toHaveLength(9000)
      expect(w.client.protocol.counts.asked).toBe(0)
    },
  )

  it.each([
    { calls: 10, waitMs: 20 },
    { calls: 100, waitMs: 40 },
  ])("collects $calls calls for $waitMs ms behind a batch that usually takes 40 ms", ({ calls, waitMs }) => {
    const w = opened()
    for (let round = 0; round < 3; round++) {
      w.client.issue("add", "a", 1)
      w.client.flush()
      if (round === 2) break
      w.tick(40)
      w.run()
    }
    for (let i = 0; i < calls; i++) w.client.issue("add", "a", 1)
    w.tick(waitMs - 1)
    expect(w.network.toLog).toHaveLength(1)
    w.tick(1)
    expect(w.network.toLog).toHaveLength(2)
  })

  it("rejects a large result whose bytes do not match the voted digest", () => {
    const w = opened()
    const call = w.client.issue("text", "a", 200_000)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    const tampered = w.network.toClient.map(({ from, bytes }) => {
      const wrong = Buffer.from(bytes)
      if (wrong.length > 100_000) wrong[wrong.length - 1] = 0x21
      return { from, bytes: wrong }
    })
    w.network.toClient.splice(0, w.network.toClient.length, ...tampered)
    while (w.network.toClient.length > 0) w.vote()
    expect(call.settled).toBe(0)
    w.tick(21)
    w.run()
    expect(value(call)).toBe("x".repeat(200_000))
  })

  it("ignores and counts votes that are from unknown senders, under a false name, or malformed", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    const [vote] = w.network.toClient
    if (vote === undefined) throw new Error("r0 voted")
    w.network.toClient.push({ from: "r1", bytes: vote.bytes }, { from: "mallory", bytes: vote.bytes })
    w.network.toClient.push({ from: "r1", bytes: Buffer.from("nonsense") })
    while (w.network.toClient.length > 0) w.vote()
    expect(call.settled).toBe(0)
    expect(w.client.protocol.counts.strangers).toBe(3)
  })

  it("does not count a replica's vote twice", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    const [vote] = w.network.toClient
    if (vote !== undefined) w.network.toClient.push(vote, vote)
    while (w.network.toClient.length > 0) w.vote()
    expect(call.settled).toBe(0)
  })

  it("fails with Overloaded when its queue is full, and accepts calls again once it drains", () => {
    const w = opened({ commandsMax: 2 })
    const calls = [
      w.client.issue("add", "a", 1),
      w.client.issue("add", "a", 1),
      w.client.issue("add", "a", 1),
    ]
    expect(calls[2]?.error).toBeInstanceOf(Overloaded)
    w.run()
    expect(calls.slice(0, 2).map(value)).toEqual([1, 2])
    const later = w.client.issue("add", "a", 1)
    w.run()
    expect(value(later)).toBe(3)
  })

  it("fails the calls of a refused entry with Overloaded only if no earlier copy was sent", () => {
    const w = opened()
    const refused = w.client.issue("add", "a", 1)
    w.client.flush()
    const token = w.network.toLog.shift()?.token ?? 0
    w.client.step({ _tag: "AppendRefused", token, detail: "full", nowMs: w.nowMs })
    expect(refused.error).toBeInstanceOf(Overloaded)

    const ambiguous = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append("silent")
    w.tick(1001)
    const second = w.network.toLog.shift()?.token ?? 0
    w.client.step({ _tag: "AppendRefused", token: second, detail: "full", nowMs: w.nowMs })
    expect(ambiguous.settled).toBe(0)
    w.run()
    expect(value(ambiguous)).toBe(1)
  })

  it("fails with Overloaded (not executed) if a call was never sent before its deadline", () => {
    const w = world({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.network.toLog.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(Overloaded)
  })

  it("fails with NoQuorum (not executed) and the missing replicas if no session could be opened", () => {
    const w = world({ deadlineMs: 2500 })
    const call = w.client.issue("add", "a", 1)
    w.run([r0])
    for (let i = 0; i < 26; i++) {
      w.tick(100)
      w.run([r0])
    }
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect(call.error).toMatchObject({ tookEffect: "no", missing: [r1, r2], command: undefined })
  })

  it("respects its window, and builds larger batches meanwhile", () => {
    const w = opened({ windowMax: 2 })
    const calls = []
    for (let i = 0; i < 10; i++) {
      calls.push(w.client.issue("add", "a", 1))
      w.client.flush()
      w.tick(2)
    }
    expect(w.network.toLog).toHaveLength(2)
    w.run()
    expect(calls.map(value)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])
    expect(w.log.entries).toHaveLength(2 + 3)
  })

  it("opens a new session transparently if its idle one was evicted", () => {
    const w = opened()
    forgetSessions(w)
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(value(call)).toBe(1)
  })

  it("fails with SessionExpired if a resent command finds its session evicted", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.network.toLog.length = 0
    w.tick(1001)
    forgetSessions(w)
    w.run()
    expect(call.error).toBeInstanceOf(SessionExpired)
    const next = w.client.issue("add", "a", 1)
    w.run()
    expect(value(next)).toBe(1)
  })

  it("fails a retry with SessionExpired, not endless NoQuorum, if its session and result were evicted", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    w.network.toClient.length = 0
    forgetSessions(w)
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    const again = w.client.retry(call)
    w.run()
    expect(again.error).toBeInstanceOf(SessionExpired)
  })

  it("settles every call when it is closed", () => {
    const w = opened()
    const sent = w.client.issue("add", "a", 1)
    w.client.flush()
    const waiting = w.client.issue("add", "a", 1)
    w.client.step({ _tag: "Close", nowMs: w.nowMs })
    expect(sent.error).toBeInstanceOf(OutcomeUnknown)
    expect(waiting.error).toBeInstanceOf(Overloaded)
    expect(w.client.protocol.busy).toBe(false)
  })
})

/** Makes every replica evict the client's session. */
function forgetSessions(w: Cluster): void {
  crowdOut(w)
  for (const name of w.names) w.read(name)
  w.network.toClient.length = 0
}
