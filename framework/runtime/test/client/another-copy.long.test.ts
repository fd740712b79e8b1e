import { jetstreamManager } from "@nats-io/jetstream"
import { type Digest, ReplicaId } from "@lockstep/core"
import { type Cluster, type Connection, openConnection, startCluster } from "@lockstep/nats"
import { Command, connect, type Host, host, type HostEvent, Query, Replicated, stateMachine } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { caughtUp } from "../../../../test/groups/hosts.ts"
import { scripted, type ScriptedReplica } from "../scripted-mode.ts"

const replicas = ["r0", "r1", "r2"]
const soon = { timeout: 60_000 }
/** Repetitions that rule out luck: random placement picks the same server one time in three. */
const MOVES = 8

/** Returns a counter class that corrupts its state in the first `faults` calls. */
function counting(faults: number) {
  let left = faults

  @Replicated({ name: "test/Count", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Count {
    value = 0

    @Command()
    add(): number {
      if (left-- > 0) this.value += 1000
      return ++this.value
    }
  }
  return Count
}

const made = new Map<ReplicaId, Array<ScriptedReplica>>()

@Replicated({ name: "test/Scripted", version: 1, mode: scripted(made) })
class Scripted {
  @Query()
  read(): number {
    return 1
  }
}

let cluster: Cluster
let connection: Connection
beforeAll(async () => {
  cluster = await startCluster()
  connection = await openConnection({ servers: cluster.urls, name: "test" })
})
afterAll(async () => {
  await connection.close()
  await cluster.stop()
})

/** Maps each active consumer to the server whose log copy it reads. */
async function readers(group: string): Promise<ReadonlyMap<string, string>> {
  const all = await (await jetstreamManager(connection.nats)).consumers.list(`LOG_${group}_0`).next()
  const read = all.filter((each) => each.push_bound)
  return new Map(read.map(({ name, cluster: place }) => [name, place?.leader ?? ""]))
}

describe("another server's copy of the log is read", () => {
  it("by a replica each time it suspects the current copy", async () => {
    const [servers, group] = [cluster.urls, "suspicious"]
    const events: Array<HostEvent["event"]> = []
    const onEvent = ({ event }: HostEvent) => void events.push(event)
    const create = { replicas, log: { copies: 3 } } as const
    await using _ = await host({ servers, group, replica: "r0", actors: [Scripted], create, onEvent })
    const protocol = made.get(ReplicaId("r0"))?.[0]
    if (protocol === undefined) throw new Error("no replica was made")
    const complaint = { reason: "log-gap", detail: "", applied: 0, chain: "" as Digest } as const // never compared
    await expect.poll(() => events, soon).toContain("attached")
    const read = async () => [...(await readers(group)).values()].join()
    for (let moves = 0; moves < MOVES; moves++) {
      await expect.poll(read, soon).toMatch(/^n[012]$/)
      const from = await read()
      events.length = 0
      protocol.answer = () => {
        protocol.answer = () => []
        return [{ _tag: "Reattach", complaint }]
      }
      await expect.poll(() => events, soon).toContain("attached")
      expect(await read()).not.toBe(from)
    }
  })

  it("by a replica that rejoins after diverging", async () => {
    const moves: Array<readonly [from: string | undefined, to: string | undefined]> = []
    for (let round = 0; moves.length < MOVES; round++) {
      const [servers, group] = [cluster.urls, `g${round}`]
      const events: Array<HostEvent["event"]> = []
      await using stack = new AsyncDisposableStack()
      const hosts: Array<Host> = []
      for (const replica of replicas) {
        const isWrong = replica === "r1"
        const given = { servers, group, replica, actors: [counting(isWrong ? 1 : 0)] }
        const create = { replicas, checkpointEveryBatches: 3, log: { copies: 3 } } as const
        const onEvent = ({ event }: HostEvent) => void (isWrong && events.push(event))
        hosts.push(stack.use(await host({ ...given, determinism: "guarded", create, onEvent })))
      }
      await caughtUp(hosts)
      events.length = 0
      const before = await readers(group)
      await using client = await connect({ servers, group })
      const counter = client.actor(counting(0), "c")
      await expect.poll(() => counter.add().then(() => events), soon).toContain("rejoining")
      await expect.poll(() => events.slice(events.indexOf("rejoining")), soon).toContain("caught-up")
      const after = await readers(group)
      const left = [...before].filter(([name]) => !after.has(name))
      const taken = [...after].filter(([name]) => !before.has(name))
      // Skip ambiguous rounds: on a busy machine, any replica may have reattached for another reason.
      const isClear = left.length === 1 && taken.length === 1
      if (isClear && events.indexOf("attached") > events.indexOf("rejoining"))
        moves.push([left[0]?.[1], taken[0]?.[1]])
    }
    expect(moves.filter(([from, to]) => from === to)).toEqual([])
  })
})
