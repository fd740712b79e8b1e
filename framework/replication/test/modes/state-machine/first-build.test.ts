import { Command, Replicated } from "@lockstep/actor"
import { type Build, digest, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine, Counter } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

@Replicated({ name: "Counter", version: 1, mode: byzantine })
class Hundredfold extends Counter {
  @Command()
  override add(amount: number): number {
    return super.add(100 * amount)
  }
}

@Replicated({ name: "Added", version: 1, mode: byzantine })
class Added extends Counter {}

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const CODE = { old: Counter, next: Hundredfold }

function buildOf(name: string, engine = "24"): Build {
  const classes = new Map([["Counter", { version: 1, fields: ["value"] }]])
  const parts = new Map(Object.entries({ Node: engine, build: name }))
  return { digest: digest(name + engine), code: digest(name), classes, parts }
}

/** A group in which no replica has started yet. */
function newGroup(checkpointEveryBatches = 1000): Cluster {
  const cluster = new Cluster(byzantine, { checkpointEveryBatches })
  for (const name of cluster.names) cluster.node(name).lose()
  return cluster
}

function start(cluster: Cluster, name: ReplicaId, code: keyof typeof CODE, options = {}): void {
  cluster.node(name).options = { build: buildOf(code), ...options }
  cluster.start(name, { actors: [CODE[code]] })
}

function roll(cluster: Cluster, names: ReadonlyArray<ReplicaId>, code: keyof typeof CODE, options = {}) {
  for (const name of names) {
    cluster.tell(name, { _tag: "Leave" })
    start(cluster, name, code, options)
    cluster.advance(1000)
  }
}

describe("a new group", () => {
  it("keeps its results when the code changes before its third voter has started", () => {
    const cluster = newGroup()
    for (const name of [r0, r1]) start(cluster, name, "old")
    expect(value(cluster.call("add", "a", 40))).toBe(40)
    roll(cluster, [r0, r1], "next")
    expect(value(cluster.call("add", "a", 1))).toBe(140)
  })

  it("answers nothing while its voters run different builds, and says how they differ", () => {
    const cluster = newGroup()
    start(cluster, r0, "old")
    start(cluster, r1, "next")
    const call = cluster.call("add", "a", 0) // both builds would return 0
    cluster.advance(6000)
    expect(call.outcome).toBeUndefined()
    expect(cluster.replica(r0).status.waits).toMatch(/another voter's build differs \(build next → old\)/)
    start(cluster, r2, "next")
    cluster.advance(5000)
    expect(value(cluster.call("add", "a", 1))).toBe(100)
  })

  it("changes its first build without a checkpoint, as long as that build has certified nothing", () => {
    const cluster = newGroup()
    start(cluster, r0, "old")
    cluster.stop(r0)
    start(cluster, r1, "old")
    expect(cluster.replica(r1).status.build?.stated).toBe(buildOf("old").digest)
    for (const name of [r0, r1]) start(cluster, name, "next")
    expect(value(cluster.call("add", "a", 1))).toBe(100)
  })

  it("starts with other classes from a checkpoint that it took before its first build", () => {
    const cluster = new Cluster(byzantine, { checkpointEveryBatches: 1000, checkpointEveryBytes: 2000 })
    for (const name of cluster.names) cluster.node(name).lose()
    start(cluster, r0, "old")
    start(cluster, r1, "next")
    cluster.put(new Uint8Array(2000), "client.garbled")
    cluster.run()
    for (const name of [r0, r1]) {
      const { classes, ...wider } = buildOf("wider")
      const build = { ...wider, classes: new Map([...classes, ["Added", { version: 1, fields: ["value"] }]]) }
      cluster.node(name).options = { build }
      cluster.start(name, { actors: [Counter, Added] })
    }
    cluster.advance(2000)
    expect(value(cluster.call("add", "a", 1))).toBe(1)
  })

  it("agrees on a first build if its voters accept each other's engines", () => {
    const cluster = newGroup()
    for (const name of cluster.names)
      start(cluster, name, "old", { build: buildOf("old", name), acceptsEngines: true })
    cluster.advance(1000)
    expect(value(cluster.call("add", "a", 1))).toBe(1)
  })

  it("records no build if too few voters keep checkpoints, and still uses the votes of those that do", () => {
    const cluster = newGroup()
    start(cluster, r0, "old")
    for (const name of [r1, r2]) start(cluster, name, "old", { shelf: undefined })
    expect(value(cluster.call("add", "a", 1))).toBe(1)
    cluster.stop(r2)
    expect(value(cluster.call("add", "a", 1))).toBe(2)
    expect(cluster.replica(r0).status.build).toBeUndefined()
  })
})

describe("a log that an earlier version of Lockstep has created", () => {
  const earlier = { semantics: 3 }

  /** Answers 40 calls while one voter is away, with checkpoints. Then all voters have run together. */
  function afterFirstDay(): Cluster {
    const cluster = newGroup(30)
    for (const name of [r0, r1]) start(cluster, name, "old", earlier)
    cluster.stop(r1)
    start(cluster, r2, "old", earlier)
    for (let i = 0; i < 40; i++) cluster.call("add", "a", 1)
    for (const name of [r0, r1]) start(cluster, name, "old", earlier)
    cluster.advance(2000)
    return cluster
  }

  it("records its first build once all voters run, whichever checkpoints they start from", () => {
    const cluster = afterFirstDay()
    roll(cluster, cluster.names, "next", earlier)
    expect(value(cluster.call("get", "a"))).toBe(40)
  })

  it("is not executed from a checkpoint that the wrong build has taken of its first entries", () => {
    const cluster = afterFirstDay()
    cluster.node(r0).lose()
    start(cluster, r0, "next", earlier)
    cluster.advance(1000)
    roll(cluster, [r0], "old", earlier)
    cluster.stop(r1)
    expect(value(cluster.call("get", "a"))).toBe(40)
    expect(cluster.replica(r0).status.probation).toBeUndefined()
  })
})
