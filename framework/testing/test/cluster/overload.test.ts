import {
  ByteWriter,
  type ClientId,
  decodeEnvelope,
  digest,
  encodeIntoSharedBuffer,
  encodeVote,
  encodeVoteStatement,
  GroupName,
  initialRoster,
  Partition,
  ReplicaId,
  SessionId,
  writeReturnedOutcome,
} from "@lockstep/core"
import { DEFAULT_CLIENT_LIMITS, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { SimulatedClient } from "../../src/cluster/client.ts"
import { SimulatedLog } from "../../src/cluster/log.ts"
import { SimulatedNetwork } from "../../src/cluster/network.ts"
import { Random } from "../../src/scheduler/random.ts"
import { EventSchedule } from "../../src/scheduler/schedule.ts"

const r0 = ReplicaId("r0")
const membership = {
  group: GroupName("g"),
  partition: Partition(0),
  roster: initialRoster([r0]),
  logId: "log",
}
const command = { id: "0", type: "T", member: "m", key: "k", args: encodeIntoSharedBuffer([]) }

/** Real clients on a simulated log. The replica is only a queue, in which each new call takes `callMs`. */
function group({ clients: count = 1, syncMs = 0, callMs = 0 }) {
  const [schedule, random] = [new EventSchedule(), new Random(1)]
  const network = new SimulatedNetwork(schedule, random, {
    delayMeanMs: 0.01,
    loss: 0,
    duplication: 0,
    straggling: 0,
  })
  const log = Object.assign(new SimulatedLog(schedule, random, network), { syncMs })
  const common = {
    mode: stateMachine({ faults: 0, faultModel: "crash" }),
    limits: DEFAULT_CLIENT_LIMITS,
    membership,
  }
  const ports = { toReplica() {}, isListening: () => true, copiedRoster: () => membership.roster }
  const clients = Array.from(
    { length: count },
    (_, i) => new SimulatedClient({ name: `c${i}`, schedule, network, log, random, ...common, ...ports }),
  )
  const seen = new Set<string>()
  let busyUntilMs = 0
  log.read(r0, 1, (entries) => {
    for (const { seq, payload } of entries) {
      const batch = decodeEnvelope(payload) as { client: ClientId; number: number; commands?: [] }
      if (seen.size === seen.add(`${batch.client} ${batch.number}`).size) continue
      busyUntilMs = Math.max(busyUntilMs, schedule.nowMs) + callMs * (batch.commands?.length ?? 0)
      schedule.after(busyUntilMs - schedule.nowMs, "votes", () =>
        clients.find(({ id }) => id === batch.client)?.handleReply(r0, voteOn(batch, seq)),
      )
    }
  })
  let ended: Record<string, number> = {}
  const call = (client: SimulatedClient, then = () => {}) =>
    client.invoke(command, (result) => {
      const name = result._tag === "Failed" ? result.error.name : "done"
      ended[name] = (ended[name] ?? 0) + 1
      then()
    })
  const loop = (client: SimulatedClient): void =>
    call(client, () => schedule.after(0, "calls", () => loop(client)))
  const offer = (perSecond: number): void => {
    call(random.pick(clients))
    schedule.after(1000 / perSecond, "calls", () => offer(perSecond))
  }
  /** Returns the calls per second, by their result. */
  const run = (seconds: number) => {
    ended = {}
    schedule.run(schedule.nowMs + 1000 * seconds)
    return Object.fromEntries(Object.entries(ended).map(([name, calls]) => [name, calls / seconds]))
  }
  return { log, offer, run, loop: () => clients.forEach(loop) }
}

function voteOn(
  { client, number, commands = [] }: { client: ClientId; number: number; commands?: [] },
  seq: number,
) {
  const writer = new ByteWriter(64)
  for (const _ of commands) writeReturnedOutcome(writer, null)
  const place = { ...membership, ...membership.roster, seq, chain: digest(""), session: SessionId(1) }
  const statement = encodeVoteStatement({
    ...place,
    client,
    number,
    count: commands.length,
    outcomes: digest(writer.view()),
  })
  return Buffer.concat(encodeVote(r0, statement, writer.view()))
}

describe("a log that stores 25 entries a second", () => {
  it("serves 64 clients at its full rate, and fails no call", () => {
    const { loop, run } = group({ clients: 64, syncMs: 40 })
    loop()
    expect(Object.keys(run(10))).toEqual(["done"])
    expect(run(10)).toEqual({ done: expect.closeTo(25, 0) })
  })

  it("gets larger batches from clients that make ten times as many calls", () => {
    const { offer, run } = group({ clients: 16, syncMs: 40 })
    offer(250)
    run(10)
    expect(run(10)).toEqual({ done: expect.closeTo(250, -2) })
  })
})

describe("an overloaded group", () => {
  it("keeps its rate when one entry of each client takes longer than the deadline, and recovers with its log", () => {
    const { log, loop, run } = group({ clients: 40, syncMs: 400 })
    loop()
    run(100)
    expect(run(60)["done"]).toBeGreaterThan(0.8 * 2.5)
    log.syncMs = 50
    run(45)
    expect(run(10)).toEqual({ done: expect.closeTo(20, 0) })
  })

  it.each([1, 8])(
    "keeps its rate at ten times its replicas' capacity, and refuses the excess of %i clients",
    (clients) => {
      const { offer, run } = group({ clients, callMs: 20 })
      offer(500)
      run(10)
      expect(run(20)).toEqual({ done: expect.closeTo(50, -1), Overloaded: expect.closeTo(450, -2.3) })
    },
  )
})
