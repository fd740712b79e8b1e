import { Command, Replicated, rowContentsOf } from "@lockstep/actor"
import { ActorError, digest, ReplicaId, SEMANTICS_VERSION } from "@lockstep/core"
import { erasureCoded, STATE_MACHINE_ENTRIES, stateMachine } from "@lockstep/replication"
import { describe, expect, it, vi } from "vitest"
import { runs } from "../../../../core/test/runs.ts"
import { Random } from "../../../../testing/src/scheduler/random.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const mode = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})

@Replicated({ name: "Counter", version: 1, mode })
class Year {
  months: Array<string> = []
  rules: Array<number> = []

  @Command()
  close(month: number): number {
    this.months[month] = "closed"
    return this.months.length
  }

  @Command()
  hook(): void {
    Object.assign(this, { onClose: () => {} })
  }

  @Command()
  recurse(): number {
    return this.recurse() + 1
  }

  /** Returns the rules of each call so far. */
  @Command()
  probe(): string {
    this.rules.push(new ActorError("Late") instanceof Late ? 5 : 4)
    return this.rules.join("")
  }
}

class Late extends ActorError {
  static readonly code = "Late"
}

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]

function restart(cluster: Cluster, semantics: number, name: ReplicaId): void {
  const id = digest(String(semantics))
  const build = {
    digest: id,
    code: id,
    classes: new Map(),
    parts: new Map([["framework", String(semantics)]]),
  }
  cluster.node(name).options = { semantics: 4, build }
  cluster.restart(name)
}

function run(cluster: Cluster, semantics: number, ...names: ReadonlyArray<ReplicaId>): void {
  for (const name of names) {
    restart(cluster, semantics, name)
    cluster.run()
    cluster.advance(5000)
  }
}

function oldGroup(checkpointEveryBatches: number): Cluster {
  const cluster = new Cluster(mode, { actors: [Year], checkpointEveryBatches })
  run(cluster, 4, r0, r1, r2)
  return cluster
}

const probe = (cluster: Cluster) => value(cluster.call("probe", "a"))

describe.each([1, 3, 1000])("a log without builds and with a checkpoint every %i batches", (every) => {
  it("adopts later rules with its last voter, and replays each entry under its own", () => {
    const cluster = oldGroup(every)
    for (const name of [r0, r1, r2, r0, r1, r2]) {
      run(cluster, 5, name)
      probe(cluster)
    }
    expect(probe(cluster)).toBe("4455555")
    expect([3, 5, 7, 9].map((month) => value(cluster.call("close", "a", month)))).toEqual([4, 6, 8, 10])
  })

  it("keeps them in a replica that starts from a checkpoint", () => {
    const cluster = oldGroup(every)
    probe(cluster)
    run(cluster, 5, r0, r1, r2)
    cluster.log.firstSeq = cluster.replica(r0).status.durable
    expect(cluster.log.firstSeq).toBeGreaterThan(1)
    run(cluster, 5, r0, r1)
    expect(probe(cluster)).toBe("45")
  })

  it("counts no voter that has gone back, and no entry in another's name", () => {
    const cluster = oldGroup(every)
    run(cluster, 5, r0, r1)
    run(cluster, 4, r0, r1)
    run(cluster, 5, r2)
    for (const replica of [r0, r1])
      cluster.put(
        STATE_MACHINE_ENTRIES.encode("RulesAnnouncement", { replica, semantics: 5, isConfirmed: true }),
        "replica.r2",
      )
    expect(probe(cluster)).toBe("4")
  })
})

describe("this version of Lockstep, in a log without builds", () => {
  it("is not ready and answers nothing until the log has left the rules of 0.2.0", () => {
    const cluster = oldGroup(3)
    run(cluster, SEMANTICS_VERSION, r0, r1)
    cluster.stop(r2)
    cluster.renewClient()
    const call = cluster.call("probe", "a")
    expect(call.settled).toBe(0)
    expect(cluster.replica(r0).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringContaining("until every voter runs this version"),
    })
    run(cluster, SEMANTICS_VERSION, r2)
    expect(cluster.replica(r0).status).toMatchObject({ caughtUp: true, waits: undefined })
    expect(value(call)).toBe("5")
  })

  it("serves beside replicas of 0.3.0, and refuses earlier callers once they are gone", () => {
    const cluster = oldGroup(3)
    run(cluster, 5, r0, r1, r2)
    run(cluster, SEMANTICS_VERSION, r0, r1)
    cluster.renewClient(undefined, "crqhm0_0")
    expect(probe(cluster)).toBe("5")
    run(cluster, SEMANTICS_VERSION, r2)
    expect(cluster.call("probe", "a").outcome).toMatchObject({
      reason: "InvalidArgument",
      detail: expect.stringContaining("Upgrade the caller"),
    })
    cluster.renewClient()
    expect(probe(cluster)).toBe("55")
  })
})

it("counts no confirmation that a replica would miss if it started from a checkpoint", () => {
  const cluster = oldGroup(1)
  for (const replica of [r0, r1, r2]) {
    cluster.put(
      STATE_MACHINE_ENTRIES.encode("RulesAnnouncement", { replica, semantics: 5, isConfirmed: true }),
      `replica.${replica}`,
    )
    probe(cluster)
  }
  expect(probe(cluster)).toBe("4444")
})

it("switches at the same entry on all replicas, however calls, reads, writes and crashes interleave", () => {
  for (let seed = 0; seed < runs(200, 5); seed++) {
    const random = new Random(seed)
    const cluster = oldGroup(random.integer(1, 6))
    let calls = 0
    for (let step = 0; step < 120; step++) {
      const name = random.pick([r0, r1, r2])
      if (random.chance(0.08)) restart(cluster, 5, name)
      else if (random.chance(0.2)) {
        calls++
        cluster.client.issue("probe", "a")
        cluster.client.flush()
        cluster.append()
      } else if (random.chance(0.3)) cluster.node(name).sync()
      else if (random.chance(0.15)) cluster.run([name, random.pick([r0, r1, r2])])
      else cluster.read(name, random.integer(1, 5))
    }
    run(cluster, 5, r0, r1, r2)
    const rules = probe(cluster)
    expect(rules, `seed ${seed}`).toMatch(/^4*5+$/)
    expect(rules).toHaveLength(calls + 1)
    const attested = new Map<number, string>()
    for (const entry of cluster.log.entries) {
      const one = STATE_MACHINE_ENTRIES.read(entry)
      if (one?._tag !== "Attestation") continue
      expect(one.state, `seed ${seed}`).toBe(attested.get(one.seq) ?? one.state)
      attested.set(one.seq, one.state)
    }
  }
}, 300_000)

describe("while a voter keeps the log at the old rules", () => {
  function erasedBy(act: (cluster: Cluster) => void) {
    const cluster = oldGroup(3)
    run(cluster, 5, r0, r1)
    expect(cluster.replica(r0).status.semantics).toBe(4)
    const step = vi.spyOn(cluster.node(r0), "step")
    act(cluster)
    const { erased } = step.mock.results.flatMap((one) => one.value).find(({ _tag }) => _tag === "Persist")
    expect(erased).toHaveLength(1)
    return { ...erased[0], ...rowContentsOf(erased[0].row) }
  }

  it("a replica saves the actor that its checkpoint erases", () => {
    const erased = erasedBy((cluster) => [3, 4, 5].map((month) => cluster.call("close", "a", month)))
    expect(Object.keys(erased.fields.months)).toEqual(["3", "4", "5"])
  })

  it("a replica saves the actor in which it cannot undo a stack overflow", () => {
    const erased = erasedBy((cluster) => {
      cluster.call("hook", "a")
      cluster.advance(60_000)
      cluster.call("close", "a", 0)
      cluster.call("recurse", "a")
    })
    expect(erased).toMatchObject({
      loss: "state.onClose",
      hasOverflowed: true,
      fields: { months: ["closed"] },
    })
  })
})
