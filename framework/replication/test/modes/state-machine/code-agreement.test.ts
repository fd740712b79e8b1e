import { Command, Replicated } from "@lockstep/actor"
import { CORE_ENTRIES, digest, EARLIER_CODE_PART, ReplicaId, SEMANTICS_VERSION } from "@lockstep/core"
import { erasureCoded, STATE_MACHINE_ENTRIES, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const mode = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})
const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const OTHER_CODE = /has run other code, packages or variables/

function codeWith(fee: number, version = 1) {
  @Replicated({ name: "Counter", version, mode, migrations: version === 1 ? {} : { 1: (old) => old } })
  class Account {
    cents = 100

    @Command()
    pay(): number {
      return (this.cents -= 10 + fee)
    }
  }
  const code = digest(`fee ${fee}, version ${version}`)
  const parts = new Map([["framework", String(SEMANTICS_VERSION)]])
  return { actors: [Account], build: { digest: code, code, classes: new Map(), parts } }
}

const [old, changed, next] = [codeWith(1), codeWith(5), codeWith(5, 2)]

function start(cluster: Cluster, name: ReplicaId, { actors, build } = old, options = {}): void {
  cluster.node(name).options = { build, ...options }
  cluster.start(name, { actors })
  cluster.advance(2000)
}

function stoppedGroup(checkpointEveryBatches = 1000): Cluster {
  const cluster = new Cluster(mode, { actors: old.actors, checkpointEveryBatches })
  for (const name of cluster.names) cluster.node(name).lose()
  return cluster
}

function runningGroup(checkpointEveryBatches?: number): Cluster {
  const cluster = stoppedGroup(checkpointEveryBatches)
  for (const name of cluster.names) start(cluster, name)
  return cluster
}

function pay(cluster: Cluster) {
  const call = cluster.call("pay", "ada")
  cluster.advance(2000)
  return call
}

function upgrade(cluster: Cluster): void {
  for (const number of [1, 2])
    cluster.put(CORE_ENTRIES.encode("Upgrade", { number, versions: new Map([["Counter", number]]) }))
  cluster.advance(2000)
}

describe("an erasure-coded group", () => {
  it.each([1, 1000])(
    "lets no other code execute on new disks, with checkpoints every %i batches",
    (every) => {
      const cluster = runningGroup(every)
      expect(value(pay(cluster))).toBe(89)
      for (const name of cluster.names) {
        cluster.node(name).lose()
        start(cluster, name, changed)
        expect(cluster.replica(name).status).toMatchObject({
          caughtUp: false,
          waits: expect.stringMatching(OTHER_CODE),
        })
      }
      const sent = cluster.seen.sent.length
      const held = pay(cluster)
      expect(cluster.seen.sent).toHaveLength(sent)

      for (const name of cluster.names) start(cluster, name)
      cluster.advance(2000)
      expect(value(held)).toBe(78)
    },
  )

  it("knows its code from a checkpoint, when the log has lost the announcements", () => {
    const cluster = runningGroup(2)
    for (let count = 0; count < 4; count++) pay(cluster)
    cluster.log.firstSeq = cluster.replica(r0).status.durable
    const kept = cluster.log.entries.slice(cluster.log.firstSeq - 1)
    expect(kept.map((entry) => STATE_MACHINE_ENTRIES.read(entry)?._tag)).not.toContain("CodeAnnouncement")

    cluster.node(r0).lose()
    start(cluster, r0, changed)
    expect(cluster.replica(r0).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringMatching(OTHER_CODE),
    })
    start(cluster, r0)
    cluster.stop(r1)
    expect(value(pay(cluster))).toBe(45)
  })

  it("agrees anew after an upgrade", () => {
    const cluster = runningGroup()
    pay(cluster)
    upgrade(cluster)
    for (const name of cluster.names) start(cluster, name, next)
    expect(value(pay(cluster))).toBe(74)

    start(cluster, r0, codeWith(9, 2))
    expect(cluster.replica(r0).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringMatching(OTHER_CODE),
    })
  })

  it("ignores an announcement of the old code that arrives after the upgrade", () => {
    const cluster = runningGroup()
    upgrade(cluster)
    for (const replica of cluster.names)
      cluster.put(
        STATE_MACHINE_ENTRIES.encode("CodeAnnouncement", { replica, schema: 1, code: old.build.code }),
      )
    for (const name of cluster.names) start(cluster, name, next)
    expect(value(pay(cluster))).toBe(85)
  })
})

it("answers nothing until a quorum runs the same code, and says why", () => {
  const cluster = stoppedGroup()
  // Both give the same results here, so only the agreement can hold them back.
  start(cluster, r0, { ...old, build: changed.build })
  start(cluster, r1)
  const held = pay(cluster)
  expect(cluster.seen.sent).toEqual([])
  expect(cluster.replica(r0).status.waits).toMatch(/until a quorum of its voters runs the same code/)

  start(cluster, r2)
  cluster.advance(2000)
  expect(value(held)).toBe(89)
  expect(cluster.replica(r0).status.waits).toMatch(OTHER_CODE)
})

it("lets a later Lockstep with the same classes execute, and any code in development", () => {
  const cluster = runningGroup()
  pay(cluster)
  const parts = new Map(old.build.parts).set(EARLIER_CODE_PART, old.build.code)
  start(cluster, r0, { ...old, build: { ...changed.build, parts } })
  start(cluster, r1, { ...old, build: changed.build }, { mayWaive: true })
  cluster.stop(r2)
  expect(value(pay(cluster))).toBe(78)
})

it("agrees as soon as a log of earlier rules has adopted today's", () => {
  const cluster = stoppedGroup()
  const earlier = { ...changed.build, parts: new Map([["framework", "5"]]) }
  for (const name of cluster.names) start(cluster, name, { ...old, build: earlier }, { semantics: 5 })
  expect(value(pay(cluster))).toBe(89)
  for (const name of cluster.names) start(cluster, name, old, { semantics: 5 })
  expect(value(pay(cluster))).toBe(78)

  cluster.node(r0).lose()
  start(cluster, r0, changed, { semantics: 5 })
  expect(cluster.replica(r0).status).toMatchObject({
    caughtUp: false,
    waits: expect.stringMatching(OTHER_CODE),
  })
})

describe("a replica whose code is in doubt", () => {
  const earlier = { ...old, build: { ...old.build, parts: new Map([["framework", "5"]]) } }
  const doubting = { semantics: 5, codeDoubt: "it may have other code" }

  it("answers nothing after calls whose code the log lacks, and goes on once the log has it", () => {
    const cluster = stoppedGroup()
    for (const name of cluster.names) start(cluster, name, earlier, { semantics: 5 })
    pay(cluster)
    for (const name of cluster.names) start(cluster, name, changed, doubting)
    const [sent, held] = [cluster.seen.sent.length, pay(cluster)]
    expect(cluster.seen.sent).toHaveLength(sent)
    expect(cluster.replica(r0).status).toMatchObject({ caughtUp: false, waits: doubting.codeDoubt })

    for (const name of cluster.names) start(cluster, name, old, { semantics: 5 })
    cluster.advance(2000)
    expect(value(held)).toBe(78)
    for (const name of cluster.names) start(cluster, name, old, doubting)
    expect(value(pay(cluster))).toBe(67)
  })

  it("stores no whole checkpoint, from which a restart with the right code would go on", () => {
    const copies = stateMachine({ faults: 1, faultModel: "byzantine" })
    const cluster = new Cluster(copies, { actors: old.actors, checkpointEveryBatches: 2 })
    for (const name of cluster.names) cluster.node(name).lose()
    for (const name of cluster.names) start(cluster, name, old, { semantics: 5, build: undefined })
    pay(cluster)
    for (const name of cluster.names) start(cluster, name, changed, doubting)
    const held = pay(cluster)
    for (const name of cluster.names) start(cluster, name, old, { semantics: 5 })
    cluster.advance(2000)
    expect(value(held)).toBe(78)
  })
})
