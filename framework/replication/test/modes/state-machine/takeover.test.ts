import { type Build, digest, EARLIER_CODE_PART, ReplicaId } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { runs } from "../../../../core/test/runs.ts"
import { Random } from "../../../../testing/src/scheduler/random.ts"
import { byzantine } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const OLD = buildOf("old", [["framework", "5"]])
/** The classes of `OLD`, in this version of Lockstep. */
const UPGRADED = buildOf("upgraded", [[EARLIER_CODE_PART, `${OLD.code} ${digest("older")}`]])
const CHANGED = buildOf("changed", [[EARLIER_CODE_PART, digest("changed earlier")]])

function buildOf(name: string, parts: ReadonlyArray<[string, string]>): Build {
  const classes = new Map([["Counter", { version: 1, fields: ["value"] }]])
  return { digest: digest(name), code: digest(name), classes, parts: new Map(parts) }
}

function restart(cluster: Cluster, build: Build, ...names: ReadonlyArray<ReplicaId>): void {
  for (const name of names) {
    cluster.node(name).options = { build }
    cluster.restart(name)
  }
}

/** Returns a group of `OLD` that was killed after five answers, which no checkpoint covers. */
function killedGroup(mode = byzantine): Cluster {
  const cluster = new Cluster(mode, { checkpointEveryBatches: 1000 })
  restart(cluster, OLD, ...cluster.names)
  cluster.advance(3000)
  for (let sum = 1; sum <= 5; sum++) expect(value(cluster.call("add", "a", 1))).toBe(sum)
  for (const name of cluster.names) cluster.stop(name)
  return cluster
}

const activeBuildOf = (cluster: Cluster, name = r0) => cluster.replica(name).status.build?.stated

describe("a killed group", () => {
  it.each([[[r0, r1, r2]], [[r0, r1]]])("opens with a later version of Lockstep on %j", (names) => {
    const cluster = killedGroup()
    restart(cluster, UPGRADED, ...names)
    cluster.advance(8000)
    expect(names.map((name) => cluster.replica(name).status.caughtUp)).toEqual(names.map(() => true))
    expect([activeBuildOf(cluster), value(cluster.call("add", "a", 1))]).toEqual([UPGRADED.digest, 6])
  })

  it("replays its last entries under their own rules", () => {
    const cluster = killedGroup()
    restart(cluster, OLD, r0, r1, r2)
    cluster.renewClient(undefined, "crqhm0_0") // rules 6 refuse this client
    expect(value(cluster.call("add", "a", 10))).toBe(15)
    restart(cluster, UPGRADED, r0, r1, r2)
    cluster.advance(8000)
    expect(cluster.call("add", "a", 1).outcome).toMatchObject({ reason: "InvalidArgument" })
    cluster.renewClient()
    expect(value(cluster.call("get", "a"))).toBe(15)
  })

  it("waits for its old build if the classes have changed too", () => {
    const cluster = killedGroup()
    restart(cluster, CHANGED, r0, r1, r2)
    cluster.advance(8000)
    expect(cluster.replica(r0).status).toMatchObject({
      caughtUp: false,
      build: { stated: OLD.digest },
      waits: expect.stringContaining("cannot switch builds yet"),
    })
  })

  it("does not believe one voter's claim that changed classes are the old ones", () => {
    const cluster = killedGroup()
    restart(cluster, CHANGED, r1, r2)
    cluster.advance(2000)
    restart(cluster, { ...CHANGED, parts: UPGRADED.parts }, r0)
    cluster.advance(8000)
    expect(activeBuildOf(cluster, r1)).toBe(OLD.digest)
  })

  it("lets no changed classes take over before the last entries have a certificate", () => {
    const cluster = killedGroup()
    restart(cluster, UPGRADED, r0, r1)
    while (activeBuildOf(cluster) !== UPGRADED.digest) for (const name of [r0, r1]) cluster.read(name, 1)
    restart(cluster, CHANGED, r0, r1, r2)
    cluster.advance(8000)
    expect(activeBuildOf(cluster)).toBe(UPGRADED.digest)
    restart(cluster, UPGRADED, r0, r1, r2)
    cluster.advance(8000)
    expect(value(cluster.call("add", "a", 1))).toBe(6)
  })

  it("waits while the voters of its old build could still answer by themselves", () => {
    const cluster = killedGroup(stateMachine({ faults: 1, faultModel: "crash" }))
    restart(cluster, UPGRADED, r0)
    cluster.advance(8000)
    expect(cluster.replica(r0).status).toMatchObject({
      build: { stated: OLD.digest },
      waits: expect.stringContaining("Start the other voters with this build"),
    })
    restart(cluster, UPGRADED, ...cluster.names.slice(1))
    cluster.advance(8000)
    expect(value(cluster.call("add", "a", 1))).toBe(6)
  })
})

it("a group opens whole, however calls, reads, writes and crashes interleave with its upgrade", () => {
  for (let seed = 0; seed < runs(300, 10); seed++) {
    const random = new Random(seed)
    const cluster = new Cluster(byzantine, { checkpointEveryBatches: random.pick([1, 2, 5, 1000]) })
    restart(cluster, OLD, r0, r1, r2)
    cluster.advance(3000)
    const upgradeAt = random.integer(5, 60)
    let calls = 0
    for (let step = 0; step < 120; step++) {
      const name = random.pick([r0, r1, r2])
      if (step === upgradeAt) restart(cluster, UPGRADED, r0, r1, r2)
      else if (random.chance(0.03)) restart(cluster, step < upgradeAt ? OLD : UPGRADED, name)
      else if (random.chance(0.2)) {
        calls++
        cluster.client.issue("add", "a", 1)
        cluster.client.flush()
        cluster.append()
      } else if (random.chance(0.3)) cluster.node(name).sync()
      else if (random.chance(0.15)) cluster.run([name, random.pick([r0, r1, r2])])
      else cluster.read(name, random.integer(1, 5))
    }
    cluster.advance(8000)
    expect([activeBuildOf(cluster), value(cluster.call("get", "a"))], `seed ${seed}`).toEqual([
      UPGRADED.digest,
      calls,
    ])
  }
}, 300_000)
