import { type Build, digest, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]

function buildOf(name: string): Build {
  const classes = new Map([["Counter", { version: 1, fields: ["value"] }]])
  return { digest: digest(name), code: digest(name), classes, parts: new Map([["build", name]]) }
}

function start(cluster: Cluster, name: ReplicaId, build: string, options = {}): void {
  cluster.node(name).options = { build: buildOf(build), ...options }
  cluster.start(name)
}

/** An idle group, whose replica r2 has discarded its state and runs this build. */
function afterReset(build: string): Cluster {
  const cluster = new Cluster(byzantine, { checkpointEveryBatches: 1000 })
  for (const name of cluster.names) cluster.node(name).lose()
  for (const name of cluster.names) start(cluster, name, "old")
  cluster.call("add", "a", 40)
  cluster.node(r2).lose()
  start(cluster, r2, build, { probation: "open" })
  return cluster
}

describe("a replica on probation", () => {
  it("asks an idle group for a checkpoint after ten seconds, and then votes again", () => {
    const cluster = afterReset("old")
    cluster.advance(9000)
    expect(cluster.replica(r2).status.onProbation).toBe(true)
    cluster.advance(1000)
    expect(cluster.replica(r2).status.onProbation).toBe(false)
    const { length } = cluster.log.entries
    cluster.advance(60_000)
    expect(cluster.log.entries).toHaveLength(length)
    cluster.stop(r0)
    expect(value(cluster.call("add", "a", 1))).toBe(41)
  })

  it("stays on it while only one peer can confirm its state, and asks again", () => {
    const cluster = afterReset("old")
    cluster.stop(r0)
    const { length } = cluster.log.entries
    cluster.advance(60_000)
    expect(cluster.replica(r2).status.onProbation).toBe(true)
    expect(cluster.log.entries.length - length).toBeLessThan(20)
    start(cluster, r0, "old")
    cluster.advance(10_000)
    expect(cluster.replica(r2).status.onProbation).toBe(false)
  })

  it("leaves it with a new build, which takes over from a certified checkpoint", () => {
    const cluster = afterReset("next")
    expect(cluster.replica(r2).status).toMatchObject({ onProbation: false, caughtUp: true })
    cluster.node(r2).options = { build: buildOf("next") } // its marker is gone
    cluster.tell(r0, { _tag: "Leave" })
    start(cluster, r0, "next")
    cluster.advance(1000)
    cluster.stop(r1)
    expect(value(cluster.call("add", "a", 1))).toBe(41)
  })

  it("stays on it while it replays entries of the build before its own", () => {
    const cluster = afterReset("next")
    cluster.node(r2).options = { build: buildOf("next") }
    for (const name of [r0, r1]) {
      cluster.tell(name, { _tag: "Leave" })
      start(cluster, name, "next")
      cluster.advance(1000)
    }
    cluster.node(r2).lose()
    cluster.node(r2).options = { build: buildOf("next"), probation: "open" }
    cluster.restart(r2)
    while (cluster.node(r2).isBehind) cluster.read(r2, 1)
    expect(cluster.replica(r2).status).toMatchObject({ onProbation: true, build: { executes: false } })
  })
})
