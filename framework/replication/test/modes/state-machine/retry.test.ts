import { Epoch, NoQuorum, ReplicaId, SessionExpired, CORE_ENTRIES } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { crowdOut, FORGETFUL } from "../../harness/sessions.ts"

const [r0, r1, r2, r3] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2"), ReplicaId("r3")]

/** Returns a cluster whose client has an open session and a 1 s deadline. */
function opened(): Cluster {
  const w = new Cluster(byzantine, { limits: { deadlineMs: 1000 }, sessionLimits: FORGETFUL })
  w.client.issue("get", "warm")
  w.run()
  return w
}

/** Retries up to five times while the call fails with NoQuorum. */
function retryPatiently(w: Cluster, call: Call, alive = w.names): Call {
  let last = call
  for (let attempt = 0; attempt < 5 && last.error instanceof NoQuorum; attempt++) {
    last = w.client.retry(last)
    pass(w, 11, alive)
  }
  return last
}

/** Advances time in steps of 100 ms, delivering all messages after each. */
function pass(w: Cluster, tenths: number, alive = w.names): void {
  w.run(alive)
  for (let i = 0; i < tenths; i++) {
    w.tick(100)
    w.run(alive)
  }
}

/** Appends the issued calls to the log and lets the replicas execute them. */
function execute(w: Cluster): void {
  w.client.flush()
  w.append()
  readAll(w)
}

function readAll(w: Cluster, names = w.names): void {
  for (const name of names) w.read(name)
}

function deliver(w: Cluster, messages: ReadonlyArray<Cluster["network"]["toClient"][number]>): void {
  w.network.toClient.push(...messages)
  while (w.network.toClient.length > 0) w.vote()
}

/**
 * Makes a call with a large result. The one vote that carries the result is lost; the digest-only votes
 * arrive.
 */
function callWithoutBytes(w: Cluster): Call {
  const call = w.client.issue("text", "a", 100_000)
  execute(w)
  deliver(
    w,
    w.network.toClient.splice(0).filter(({ bytes }) => bytes.length < 10_000),
  )
  return call
}

describe("a retry", () => {
  it("ends in SessionExpired if the batch is decided but no replica still has its result", () => {
    const w = opened()
    const call = callWithoutBytes(w)
    crowdOut(w)
    readAll(w)
    w.network.toClient.length = 0
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect(retryPatiently(w, call).error).toBeInstanceOf(SessionExpired)
  })

  it("ends in SessionExpired if later results in the session displaced its own", () => {
    const w = opened()
    const call = callWithoutBytes(w)
    for (let i = 0; i < FORGETFUL.answersMax + 20; i++) {
      w.nowMs += 2 // a batch waits that long for the one in flight
      w.client.issue("get", "a")
      execute(w)
      deliver(w, [])
      w.network.toReplica.length = 0
    }
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    expect(retryPatiently(w, call).error).toBeInstanceOf(SessionExpired)
  })

  it("gets its result even if later commands fill the session, as those are postponed", () => {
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

  it("gets a result that was decided late, even after a roster change", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    expect(call.error).toBeInstanceOf(NoQuorum)
    w.network.toReplica.length = 0
    deliver(w, late)
    // The next call tells the replicas that the first one is settled.
    const next = w.client.issue("add", "a", 1)
    w.run()
    expect(value(next)).toBe(2)
    const second = { epoch: Epoch(2), voters: [r0, r1, r3], standbys: [r2] }
    const all = [r0, r1, r2, r3]
    w.restart(r3)
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: second }))
    readAll(w, all)
    w.network.toClient.length = 0
    w.client.step({ _tag: "Roster", roster: second, nowMs: w.nowMs })
    w.run(all)
    expect(value(retryPatiently(w, call, all))).toBe(1)
  })

  it("gets its own outcome for each call of a batch that was decided late", () => {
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

  it("is settled both times if it is made twice", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    execute(w)
    w.network.toClient.length = 0
    w.tick(1001)
    const [one, two] = [w.client.retry(call), w.client.retry(call)]
    pass(w, 30)
    expect([one.settled, two.settled]).toEqual([1, 1])
  })

  it("does not resend another call of the batch that was reported as undecided", () => {
    const w = opened()
    const calls = [w.client.issue("add", "a", 1), w.client.issue("add", "b", 1)] as const
    w.client.flush()
    // The session is evicted before the batch reaches the log.
    crowdOut(w)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    for (const call of calls) expect(call.error).toBeInstanceOf(NoQuorum)
    w.network.toReplica.length = 0
    deliver(w, late)
    // At most the first call is executed. The second call's caller may already have issued it again.
    w.client.retry(calls[0])
    expect(w.client.retry(calls[1]).error).toBeInstanceOf(SessionExpired)
    const before = w.replica(r0).status.executed
    w.run()
    expect(w.replica(r0).status.executed - before).toBeLessThanOrEqual(1)
  })

  it("gets a new deadline if the replicas refused the call because its session had expired", () => {
    const w = opened()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    crowdOut(w)
    execute(w)
    const late = w.network.toClient.splice(0)
    w.tick(1001)
    w.network.toReplica.length = 0
    deliver(w, late)
    const again = w.client.retry(call)
    w.tick(20) // before the new session is open
    w.run()
    expect(value(again)).toBe(1)
  })

  it("resends its batch once, not once per call", () => {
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

describe("a session opening", () => {
  it("succeeds even if votes take longer than a second", () => {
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
      deliver(
        w,
        arrived.map(({ message }) => message),
      )
      w.tick(100)
    }
    expect(value(call)).toBe(1)
  })
})
