import {
  decodeStatement,
  decodeVote,
  digest,
  Diverged,
  encodeStatement,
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

/** A world whose session is open, so that the next entry is the test's own. */
function opened(limits = {}): Cluster {
  const w = world(limits)
  w.client.issue("get", "warm")
  w.run()
  return w
}

describe("a client of the state machine mode", () => {
  it("puts the commands of one turn into one entry, after opening a session", () => {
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

  it("does not believe one vote, and decides at the second equal one", () => {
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

  it("decides at one vote where replicas can only crash", () => {
    const w = new Cluster(stateMachine({ faults: 1, faultModel: "crash" }))
    const call = w.client.issue("add", "a", 1)
    w.run([r1])
    expect(value(call)).toBe(1)
  })

  it("asks the others where replicas can only crash, and one sends bytes that are no outcomes", () => {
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
      const said = encodeStatement({ ...decodeStatement(statement), outcomes: digest(garbage) })
      for (const bytes of encodeVote(r0, said, garbage)) w.network.toClient.push({ from: r0, bytes })
    }
    w.vote()
    expect(call.settled).toBe(0)
    w.read(r1)
    w.run([r1])
    expect(value(call)).toBe(1)
  })

  it("believes f+1 equal votes and names the replica that lied", () => {
    const w = opened()
    w.restart(r1, { actors: [LyingCounter] })
    w.run()
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(value(call)).toBe(1)
    expect(w.seen.dissents.map((dissent) => dissent.replica)).toEqual([r1])
    expect(w.client.protocol.counts.dissents.get(r1)).toBe(1)
  })

  it("counts a lie that comes after the decision as well", () => {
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

  it("says Diverged at once, with what each replica answered, when no two can agree", () => {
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

  it("says NoQuorum at the deadline when the command is in the log, and a retry gets the answer", () => {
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

  it("repeats what the log said last, where it left in doubt whether it took the command", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    const token = w.network.toLog[0]?.token ?? 0
    w.network.toLog.length = 0
    w.client.step({ _tag: "AppendUnknown", token, detail: "no leader (10009)", nowMs: w.nowMs })
    w.tick(1001)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(call.error?.message).toContain("did not confirm the command in time (it said: no leader (10009))")
  })

  it("says OutcomeUnknown when the log never confirmed the command", () => {
    const w = opened({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.network.toLog.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(call.settled).toBe(1)
  })

  it("sends an unconfirmed entry again, and both copies together execute once", () => {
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

  it("does not send a confirmed entry again, but asks for the votes that are missing", () => {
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

  it("asks another holder when the replica that should send a large result is silent, and executes nothing again", () => {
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

  it("repeats nothing and asks nothing while what the server had for it is still on the way", () => {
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

  it("asks all for their votes, and then one of them for the bytes of a large result", () => {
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

  it("does not take a large result from a liar whose digest is right and whose bytes are wrong", () => {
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

  it("ignores and counts votes of strangers, under a false name, or about something else", () => {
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

  it("does not count one replica twice, whatever it says", () => {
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

  it("refuses what does not fit with Overloaded, and takes calls again when there is room", () => {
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

  it("settles the calls of a refused entry with Overloaded only if no earlier copy was sent", () => {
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

  it("says Overloaded, not executed, for calls that never left before their deadline", () => {
    const w = world({ deadlineMs: 1000 })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.network.toLog.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(Overloaded)
  })

  it("says NoQuorum, not executed, and who was not heard, when no session could be opened", () => {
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

  it("keeps to its window, and lets commands gather in larger batches meanwhile", () => {
    const w = opened({ windowMax: 2 })
    const calls = []
    for (let i = 0; i < 10; i++) {
      calls.push(w.client.issue("add", "a", 1))
      w.client.flush()
    }
    expect(w.network.toLog).toHaveLength(2)
    w.run()
    expect(calls.map(value)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])
    expect(w.log.entries).toHaveLength(2 + 3)
  })

  it("opens another session without a word when the replicas forgot an idle one", () => {
    const w = opened()
    forgetSessions(w)
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(value(call)).toBe(1)
  })

  it("says SessionExpired when a command that was sent twice meets a forgotten session", () => {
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

  it("says SessionExpired, not NoQuorum for ever, to a retry whose session was forgotten with its answer", () => {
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

  it("settles everything when it is closed", () => {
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

/** The replicas have read that others opened so many sessions that the client's is evicted. */
function forgetSessions(w: Cluster): void {
  crowdOut(w)
  for (const name of w.names) w.read(name)
  w.network.toClient.length = 0
}
