import { encodeReconfiguration, Epoch, NoQuorum, ReplicaId, SessionExpired } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { crowdOut, FORGETFUL } from "../../harness/sessions.ts"

const [r0, r1, r2, r3] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2"), ReplicaId("r3")]

/** A world whose client has a session, and tells its callers after a second that nothing is decided. */
function opened(): Cluster {
  const w = new Cluster(byzantine, { limits: { deadlineMs: 1000 }, sessionLimits: FORGETFUL })
  w.client.issue("get", "warm")
  w.run()
  return w
}

/** The caller asks again, time after time, while it is told that nothing is decided. */
function retryPatiently(w: Cluster, call: Call, alive = w.names): Call {
  let last = call
  for (let attempt = 0; attempt < 5 && last.error instanceof NoQuorum; attempt++) {
    last = w.client.retry(last)
    pass(w, 11, alive)
  }
  return last
}

/** So many tenths of a second, in which everything moves. */
function pass(w: Cluster, tenths: number, alive = w.names): void {
  w.run(alive)
  for (let i = 0; i < tenths; i++) {
    w.tick(100)
    w.run(alive)
  }
}

/** What is issued gets into the log, and replicas execute it. */
function execute(w: Cluster): void {
  w.client.flush()
  w.append()
  readAll(w)
}

function readAll(w: Cluster, names = w.names): void {
  for (const name of names) w.read(name)
}

function hear(w: Cluster, messages: ReadonlyArray<Cluster["network"]["toClient"][number]>): void {
  w.network.toClient.push(...messages)
  while (w.network.toClient.length > 0) w.vote()
}

/** A call whose outcome only one replica sends as it is: that message is lost, and the others say that they agree. */
function callWithoutBytes(w: Cluster): Call {
  const call = w.client.issue("text", "a", 100_000)
  execute(w)
  hear(
    w,
    w.network.toClient.splice(0).filter(({ bytes }) => bytes.length < 10_000),
  )
  return call
}

describe("a caller that asks again", () => {
  it("is told in the end that nobody knows, where a batch is decided whose bytes nobody keeps any more", () => {
    const w = opened()
    const call = callWithoutBytes(w)
    crowdOut(w)
    readAll(w)
    w.network.toClient.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect(retryPatiently(w, call).error).toBeInstanceOf(SessionExpired)
  })

  it("is told the same where its answer was dropped, because so many came after it in the session", () => {
    const w = opened()
    const call = callWithoutBytes(w)
    for (let i = 0; i < FORGETFUL.answersMax + 20; i++) {
      w.client.issue("get", "a")
      execute(w)
      hear(w, [])
      w.network.toReplica.length = 0
    }
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect(retryPatiently(w, call).error).toBeInstanceOf(SessionExpired)
  })

  it("is answered although answers came after it for which the session has no room: those commands are postponed until it is", () => {
    const w = opened()
    const call = callWithoutBytes(w)
    const others = Array.from({ length: 100 }, () => {
      const other = w.client.issue("text", "a", 100_000)
      w.client.flush()
      return other
    })
    w.append()
    readAll(w)
    w.network.toClient.length = w.network.toReplica.length = 0
    pass(w, 11)
    for (const one of [call, ...others]) expect(value(retryPatiently(w, one))).toBe("x".repeat(100_000))
  })

  it("gets what was decided late, also after a change of roster", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    w.network.toReplica.length = 0
    hear(w, late)
    // another call says that it is settled
    const next = w.client.issue("add", "a", 1)
    w.run()
    expect(value(next)).toBe(2)
    const second = { epoch: Epoch(2), voters: [r0, r1, r3], standbys: [r2] }
    const all = [r0, r1, r2, r3]
    w.restart(r3)
    w.put(encodeReconfiguration(second))
    readAll(w, all)
    w.network.toClient.length = 0
    w.client.step({ _tag: "Roster", roster: second, nowMs: w.nowMs })
    w.run(all)
    expect(value(retryPatiently(w, call, all))).toBe(1)
  })

  it("gets the outcome of its call, as every other caller of a batch that was decided late does", () => {
    const w = opened()
    const calls = [w.client.issue("add", "a", 1), w.client.issue("add", "a", 1)] as const
    execute(w)
    w.network.toClient.length = 0
    w.tick(1001)
    for (const call of calls) expect(call.error).toBeInstanceOf(NoQuorum)
    const first = w.client.retry(calls[0])
    w.run()
    expect(value(first)).toBe(1)
    const second = w.client.retry(calls[1])
    w.run()
    expect(value(second)).toBe(2)
  })

  it("is answered both times where it asks twice", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    execute(w)
    w.network.toClient.length = 0
    w.tick(1001)
    const [one, two] = [w.client.retry(call), w.client.retry(call)]
    pass(w, 30)
    expect([one.settled, two.settled]).toEqual([1, 1])
  })

  it("does not have sent anew, behind the back of another one, what that one was told nobody knows of", () => {
    const w = opened()
    const calls = [w.client.issue("add", "a", 1), w.client.issue("add", "b", 1)] as const
    w.client.flush()
    // the session is evicted before the batch gets into the log
    crowdOut(w)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    for (const call of calls) expect(call.error).toBeInstanceOf(NoQuorum)
    w.network.toReplica.length = 0
    hear(w, late)
    // the first one is served, if anything is; the other one's caller may have issued it again meanwhile
    w.client.retry(calls[0])
    expect(w.client.retry(calls[1]).error).toBeInstanceOf(SessionExpired)
    const before = w.replica(r0).status.executed
    w.run()
    expect(w.replica(r0).status.executed - before).toBeLessThanOrEqual(1)
  })

  it("has its time, where the replicas had refused its call because the session was gone", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    crowdOut(w)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    w.network.toReplica.length = 0
    hear(w, late)
    const again = w.client.retry(call)
    w.tick(20) // before the new session is there
    w.run()
    expect(value(again)).toBe(1)
  })

  it("has its batch sent to the log once more, not once for each caller of it", () => {
    const w = opened()
    const calls = Array.from({ length: 100 }, () => w.client.issue("add", "a", 1))
    w.client.flush()
    w.append()
    w.tick(1001)
    for (const call of calls) expect(call.error).toBeInstanceOf(NoQuorum)
    w.network.toReplica.length = 0
    const before = w.log.entries.length
    const again = calls.map((call) => w.client.retry(call))
    w.run()
    expect(again.map(value)).toEqual(calls.map((_, i) => i + 1))
    expect(w.log.entries.length - before).toBe(1)
  })
})

describe("the opening of a session", () => {
  it("succeeds although votes take longer than a second", () => {
    const w = new Cluster(byzantine, { limits: { deadlineMs: 20_000 } })
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    const due: Array<{ readonly at: number; readonly message: Cluster["network"]["toClient"][number] }> = []
    for (let i = 0; i < 190 && call.settled === 0; i++) {
      while (w.network.toLog.length > 0) w.append()
      readAll(w)
      while (w.network.toReplica.length > 0) w.ask()
      for (const message of w.network.toClient.splice(0)) due.push({ at: w.nowMs + 1200, message })
      const arrived = due.filter(({ at }) => at <= w.nowMs)
      due.splice(0, arrived.length)
      hear(
        w,
        arrived.map(({ message }) => message),
      )
      w.tick(100)
    }
    expect(value(call)).toBe(1)
  })
})
