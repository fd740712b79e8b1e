import { type ActorContext, Command, formatRunId, Replicated, type WorkflowContext } from "@lockstep/actor"
import { digest, ReplicaId } from "@lockstep/core"
import { STATE_MACHINE_ENTRIES, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { type Body, near } from "./flow.ts"
import { FlowWorld } from "./flow-world.ts"

const R0 = ReplicaId("r0")
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

function draw(context: ActorContext | WorkflowContext): Array<unknown> {
  return [context.uuid(), context.random(), Math.random()]
}

@Replicated({ name: "Dice", version: 1, mode, messaging: true })
class Dice {
  drawn: Array<unknown> = []

  @Command()
  roll(context: ActorContext): void {
    this.drawn.push(...draw(context))
  }

  /** Lets a callee, a message and a timer draw. */
  @Command({ transaction: "group" })
  spread(context: ActorContext): void {
    context.call(Dice, "other").roll()
    context.send(Dice, "other").roll()
    context.send(Dice, "other", { after: 1 }).roll()
  }

  @Command()
  take(): Array<unknown> {
    return this.drawn.splice(0)
  }
}

/** Restarts the replicas, each of which then proposes a secret that depends on `name`. */
function propose(cluster: Cluster, name: string, options: { readonly semantics?: number } = {}): void {
  for (const replica of cluster.names) {
    const node = cluster.node(replica)
    node.options = { ...node.options, ...options, proposedSecret: digest(`${name} ${replica}`) }
    cluster.start(replica)
  }
}

function rolled(cluster: Cluster): ReadonlyArray<unknown> {
  value(cluster.call("roll", "other"))
  value(cluster.call("spread", "a"))
  cluster.advance(1000)
  return value(cluster.call("take", "other")) as Array<unknown>
}

function proposalsIn({ log }: Cluster): number {
  return log.entries.filter((entry) => STATE_MACHINE_ENTRIES.read(entry)?._tag === "Secret").length
}

describe("a partition's secret", () => {
  const start = (name: string, semantics = 6): Cluster => {
    const cluster = new Cluster(mode, { actors: [Dice], checkpointEveryBatches: 2 })
    propose(cluster, name, { semantics })
    cluster.run()
    return cluster
  }

  it("changes every value of commands, callees, messages and timers", () => {
    const [first, same, other] = ["first", "first", "other"].map((name) => rolled(start(name)))
    expect(same).toEqual(first)
    expect(new Set([first, other].flat()).size).toBe(24)
  })

  it("outlasts a restart from a checkpoint, and ignores later proposals", () => {
    const [kept, restarted] = ["first", "later"].map((name) => {
      const cluster = start("first")
      rolled(cluster)
      propose(cluster, name)
      cluster.put(STATE_MACHINE_ENTRIES.encode("Secret", { replica: R0, secret: digest(name) }))
      expect(cluster.replica(R0).status.durable).toBeGreaterThan(0)
      return [rolled(cluster), proposalsIn(cluster), cluster.seen.dissents]
    })
    expect(restarted).toEqual(kept)
  })

  it("is neither proposed nor taken under rules 5", () => {
    const [first, other] = ["first", "other"].map((name) => {
      const cluster = start(name, 5)
      expect(proposalsIn(cluster)).toBe(0)
      for (const replica of cluster.names)
        cluster.put(STATE_MACHINE_ENTRIES.encode("Secret", { replica, secret: digest(name) }))
      return rolled(cluster)
    })
    expect(other).toEqual(first)
  })

  it("precedes the first answer, even if the first proposals are lost", () => {
    const cluster = new Cluster(mode, { actors: [Dice] })
    cluster.log.late = []
    propose(cluster, "first")
    const call = cluster.call("roll", "a")
    expect(call.settled).toBe(0)
    cluster.log.late = undefined
    cluster.advance(3000)
    value(call)
    const tags = cluster.log.entries.map((entry) => STATE_MACHINE_ENTRIES.read(entry)?._tag)
    expect(tags.indexOf("Secret")).toBeGreaterThan(0)
    expect(tags.indexOf("Secret")).toBeLessThan(tags.indexOf("Batch"))
  })
})

describe("a run", () => {
  const main: Body = function* (context) {
    const before = draw(context)
    yield* near(context).note(before.join()) // a replay compares the arguments
    yield* context.sleep(1000)
    return [...before, ...draw(context)]
  }

  /** Starts the run by a timer, so that it has the same id in every world. */
  function resultOf(secrets: { readonly before?: string; readonly during?: string }): ReadonlyArray<unknown> {
    const world = new FlowWorld({ child: main })
    if (secrets.before !== undefined) propose(world.near, secrets.before)
    world.run()
    world.call("launch", "a", 0, 1)
    world.advance(500)
    const [{ token } = { token: "" }] = world.near.outbox.runs.unordered()
    if (secrets.during !== undefined) propose(world.near, secrets.during)
    world.restart()
    world.advance(2000)
    const id = formatRunId({ group: "near", type: "Flow", key: "a", token })
    return [id, ...(world.result(id) as Array<unknown>)]
  }

  it("draws values that its id does not reveal, and keeps them in every replay", () => {
    const [[id, ...first] = [], [otherId, ...other] = []] = ["first", "other"].map((before) =>
      resultOf({ before }),
    )
    expect(otherId).toBe(id)
    expect(new Set([...first, ...other]).size).toBe(12)
  })

  it("keeps its values if the partition gets its secret while it is open", () => {
    expect(resultOf({ during: "first" })).toEqual(resultOf({}))
  })

  it.each([
    [5, 1],
    [6, 0],
  ])("that starts under rules %i leaves %i actors", (semantics, count) => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.sleep(1000)
      },
    })
    world.useRules(semantics)
    world.start()
    expect(world.near.names.map((replica) => world.near.replica(replica).status.actors)).toEqual([
      count,
      count,
      count,
    ])
  })
})
