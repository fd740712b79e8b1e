import { CLIENT_CAPABILITY_MARKS, ClientId, encodeVote, ReplicaId, SESSION_LIMITS } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { LeaderlessRequest } from "../../src/modes/leaderless/request.ts"
import { CausalHistory } from "../../src/modes/multi-master/causal-history.ts"
import { ClientRequest, Reply } from "../../src/modes/multi-master/request.ts"
import { type Call, value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { CLIENT } from "../harness/network.ts"
import { Quorums, Tallies } from "./leaderless/harness.ts"
import { ask, baskets, heal, turnTo } from "./multi-master/harness.ts"

const OPTIONS = { sessionLimits: { ...SESSION_LIMITS, sessionsMax: 2 }, limits: { deadlineMs: 3000 } }

/** Lets two other clients write, which evicts the session of the cluster's own client. */
function crowd(cluster: Cluster): void {
  for (const id of ["second", "third"])
    cluster.withOtherClient(`c--${CLIENT_CAPABILITY_MARKS}${id}`, () => ask(cluster, "add", "other", 1))
}

/** Makes a call that a replica executes, and whose replies are all lost. */
function unanswered(cluster: Cluster, replica: ReplicaId | undefined, ...args: ReadonlyArray<unknown>): Call {
  const { client } = cluster
  const call = client.issue("add", "a", ...args)
  cluster.network.mute = replica
  cluster.run()
  cluster.network.mute = undefined
  cluster.network.cut.add(CLIENT)
  cluster.advance(4000)
  cluster.network.cut.clear()
  expect(call).toMatchObject({ error: { _tag: "OutcomeUnknown" } })
  return call
}

function retried(cluster: Cluster, call: Call): Call {
  const retry = cluster.retry(call)
  cluster.advance(4000)
  return retry
}

describe("a multiMaster replica that has evicted a command's session", () => {
  function start(): { readonly cluster: Cluster; readonly home: ReplicaId } {
    const cluster = baskets({ ...OPTIONS, checkpointEveryBatches: 1 })
    const home = ReplicaId("r0")
    turnTo(cluster, home)
    heal(cluster)
    ask(cluster, "add", "a", 0)
    return { cluster, home }
  }

  it.each(["as it is", "after a restart", "after the session has returned"])("refuses a retry %s", (when) => {
    const { cluster, home } = start()
    const call = unanswered(cluster, home, 10)
    crowd(cluster)
    if (when === "after a restart") cluster.restart(home)
    if (when === "after the session has returned") ask(cluster, "add", "b", 1)
    cluster.advance(120_000)
    expect(retried(cluster, call).error).toMatchObject({ _tag: "SessionExpired", tookEffect: "unknown" })
    expect(ask(cluster, "add", "a", 1)).toBe(11)
  })

  it("does not execute a first copy that arrives after the second", () => {
    const { cluster } = start()
    cluster.network.isSlow = () => true
    const call = cluster.call("add", "a", 10)
    const late = cluster.network.slow
    cluster.network.isSlow = () => false
    cluster.advance(2000)
    expect(value(call)).toBe(10)
    crowd(cluster)
    cluster.deliver(late)
    expect(ask(cluster, "add", "a", 1)).toBe(11)
  })

  it("still executes a new client's lost command, if the table is full of older sessions", () => {
    const { cluster, home } = start()
    crowd(cluster)
    cluster.advance(120_000)
    cluster.node(home).disk.isStuck = true
    const call = cluster.call("add", "a", 10)
    cluster.restart(home)
    cluster.node(home).disk.isStuck = false
    cluster.advance(4000)
    expect(value(retried(cluster, call))).toBe(10)
  })
})

it.each([
  ["0123abcd", "Execute"],
  ["0123abcd+", "Resend"],
])("repeats a request to the multiMaster process %s as %s, which its version reads", (run, tag) => {
  const { client, names, network } = baskets()
  client.issue("add", "a", 1)
  const here = { _tag: "Here", run, requestId: 0, server: "", durable: new CausalHistory() } as const
  for (const from of names)
    for (const bytes of encodeVote(from, encode(Reply, here), undefined))
      client.step({ _tag: "Reply", from, bytes, nowMs: 100 })
  client.flush()
  client.step({ _tag: "Tick", nowMs: 2000 })
  const tags = network.toReplica.map(({ bytes }) => decode(ClientRequest, bytes)._tag)
  expect(tags.filter((one) => one !== "Locate")).toEqual(["Execute", tag])
})

it("does not execute a retry at a primary that has evicted its session", () => {
  const cluster = new Cluster(primaryBackup({ replication: "synchronous" }), OPTIONS)
  cluster.advance(1000)
  ask(cluster, "add", "a", 0)
  const call = unanswered(cluster, cluster.primary, 10)
  cluster.advance(3000)
  crowd(cluster)
  expect(retried(cluster, call).error).toMatchObject({ _tag: "SessionExpired" })
  expect(ask(cluster, "add", "a", 1)).toBe(11)
})

it("does not execute a retry at leaderless replicas that have evicted its session", () => {
  const cluster = new Quorums(Tallies, { limits: OPTIONS.limits })
  const call = unanswered(cluster, cluster.of("a")[0], "x")
  // A replica has room for 131,072 sessions.
  for (let i = 0; i <= 131_072; i++) {
    const bytes = encode(LeaderlessRequest, { _tag: "Probe", client: ClientId(`c${i}x`), probe: 1, open: [] })
    for (const name of cluster.names) cluster.replica(name).step({ _tag: "Message", bytes })
  }
  expect(retried(cluster, call).error).toMatchObject({ _tag: "OutcomeUnknown" })
  expect(cluster.asks("get", "a")).toBe(1)
})
