import { type ActorDefinition, defineActors } from "@lockstep/actor"
import { ClientId, Epoch, Forbidden, ReplicaId } from "@lockstep/core"
import {
  awaitRun,
  CursorDiverged,
  CursorExpired,
  decodeEventReply,
  DEFAULT_MESSAGING_LIMITS,
  encodeEventPoll,
  encodeEventReply,
  type EventReply,
  servedEventsOf,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import type { WatchAnswer } from "../../src/messaging/events/poll.ts"
import { CHANNEL_START } from "../../src/outbox/batch.ts"
import { FlowWorld, tokenOf } from "../workflow/flow-world.ts"
import { type Body, flowOf } from "../workflow/flow.ts"
import { Agent } from "./agent.ts"
import { type Emitted, EventReplica, EventRig } from "./event-rig.ts"
import { WatchRig } from "./watch-rig.ts"

const numbers = (count: number): Array<number> => Array.from({ length: count }, (_, i) => i)
/** Events of actor `a`, each followed by one of another actor. */
const of = (...events: ReadonlyArray<unknown>): Emitted =>
  events.flatMap((event): Emitted => [
    ["a", event],
    ["other", 0],
  ])
const honest = (reply: EventReply): EventReply | undefined => reply
const lost = (): undefined => undefined

function setUp(old: ReadonlyArray<number> = [], eventBytes = DEFAULT_MESSAGING_LIMITS.eventBytes) {
  const rig = new EventRig()
  for (const index of numbers(3)) rig.replica(index).limits = { ...DEFAULT_MESSAGING_LIMITS, eventBytes }
  return { rig, client: Object.assign(new WatchRig(rig), { old }) }
}

/** Gives every method an `allow` list without the rig's caller. */
function restricted(definitions: ReadonlyMap<string, ActorDefinition>): ReadonlyMap<string, ActorDefinition> {
  const membersOf = ({ members }: ActorDefinition) =>
    new Map(Array.from(members, ([name, one]) => [name, { ...one, allow: new Set(["owner"]) }]))
  return new Map(Array.from(definitions, ([type, one]) => [type, { ...one, members: membersOf(one) }]))
}

describe.each([{ old: [] }, { old: [0] }, { old: [0, 1, 2] }])(
  "a subscriber with a key, and old voters $old,",
  ({ old }) => {
    it("resumes exactly after any event, while a voter is down", () => {
      const { rig, client } = setUp(old)
      rig.replica(2).tamper = lost
      for (const emitted of [of(0, 1), of(2, 3)]) rig.emit(emitted)
      const { received, events } = client.subscribe("a", "oldest")
      expect(events).toEqual(numbers(4))
      for (const [index, { cursor }] of received.entries())
        expect(client.subscribe("a", cursor).events).toEqual(events.slice(index + 1))
    })

    it("outlasts the trimming of other actors' events and a restart of all voters, unlike its cursor", () => {
      const { rig, client } = setUp(old, 5000)
      const { events, subscriber } = client.subscribe("a")
      for (const event of numbers(40)) {
        rig.emit([["other", event]])
        client.run()
      }
      client.servers.clear()
      client.old = []
      rig.emit(of(1))
      client.run(4000)
      expect([events, subscriber.error]).toEqual([[1], undefined])
      expect(client.subscribe("a", subscriber.start).subscriber.error).toBeInstanceOf(CursorExpired)
    })

    it("advances its cursor past other actors' events, but never past its own, whatever a liar says", () => {
      const { rig, client } = setUp(old, 5000)
      rig.replica(2).tamper = (reply) => ({ ...reply, quiet: 1000 })
      const { subscriber } = client.subscribe("a")
      const cursors: Array<string> = []
      for (const event of numbers(40)) {
        rig.emit([["other", event]])
        client.run()
        subscriber.advance((cursor) => cursors.push(cursor))
      }
      rig.emit([["other", "last"]])
      client.run(2500)
      // The event itself is still on its way when the voters name the cursor's position.
      const tamper = (change: EventReplica["tamper"]) =>
        [0, 1].map((index) => (rig.replica(index).tamper = change))
      tamper((reply) =>
        reply._tag === "Answers"
          ? { ...reply, quiet: 0, answers: reply.answers.filter(([, { _tag }]) => _tag !== "Events") }
          : { ...reply, batches: [] },
      )
      rig.emit(of(1))
      subscriber.advance((cursor) => cursors.push(cursor))
      client.run()
      tamper((reply) => reply)
      expect(new Set(cursors).size).toBe(cursors.length)
      const resumed = client.subscribe("a", cursors.at(-1))
      expect([resumed.events, resumed.subscriber.error]).toEqual([[1], undefined])
    })

    it("expires if it has missed a trimmed event, although a liar says that there was none", () => {
      const { rig, client } = setUp(old, 5000)
      rig.replica(2).tamper = (reply) => ({ ...reply, quiet: 1000 })
      const { events, subscriber } = client.subscribe("a")
      client.run(2500)
      client.servers.clear()
      for (const event of numbers(40)) rig.emit(of(event))
      client.run(4000)
      expect([events, subscriber.error]).toEqual([[], expect.any(CursorExpired)])
    })

    it("notices that its log has lost events", () => {
      const { rig, client } = setUp(old)
      for (const event of [1, 2]) rig.emit(of(event))
      const { events, subscriber } = client.subscribe("a")
      rig.partitions = new EventRig().partitions
      rig.emit(of(3))
      client.run(2500)
      expect([events, subscriber.error]).toEqual([[], expect.any(CursorDiverged)])
    })

    it("needs the permission to read events", () => {
      const client = Object.assign(new WatchRig(new EventRig(), 0, restricted(defineActors([Agent]))), {
        old,
      })
      expect(client.subscribe("a").subscriber.error).toBeInstanceOf(Forbidden)
    })
  },
)

describe("subscribers with keys", () => {
  it("cost the same bytes while idle and for one event, however many there are", () => {
    const [few = 0, many] = [1, 5000].map((count) => {
      const { rig, client } = setUp()
      const consumers = numbers(count).map((key) => client.add(`${key}`))
      client.run(2000)
      rig.emit([
        ["0", "mine"],
        ["other", "x".repeat(50_000)],
      ])
      const bytes = client.run(10_000)
      expect(consumers.flatMap(({ events }) => events)).toEqual(["mine"])
      return bytes
    })
    expect(few).toBeLessThan(1500)
    expect(many).toBeLessThan(1.2 * few)
  })

  it("receive a long history in bounded replies, and a paused one delays no other", () => {
    const { rig, client } = setUp()
    const large = numbers(40).map((i) => `${i}`.padEnd(60_000))
    rig.emit(of(...large))
    const [slow, quick] = [client.add("a", "oldest"), client.add("a", "oldest")]
    client.run(200)
    slow.isPaused = true
    client.run(2000)
    expect([slow.events.length < 10, quick.events]).toEqual([true, large])
    slow.isPaused = false
    slow.read()
    client.run(2000)
    expect(slow.events).toEqual(large)
  })

  it("receive no event before its entry is committed", () => {
    const { rig, client } = setUp()
    const { events } = client.subscribe("a")
    rig.emit(of(1))
    for (const index of [0, 1]) rig.replica(index).uncommitted = 1
    client.run()
    expect(events).toEqual([])
    rig.replica(1).uncommitted = 0
    client.run(50)
    expect(events).toEqual([1])
  })

  it("notice a lost reply by the next one", () => {
    const { rig, client } = setUp()
    const { events } = client.subscribe("a")
    for (const index of [0, 1]) rig.replica(index).tamper = lost
    rig.emit(of(1))
    client.run(50)
    rig.replica(1).tamper = honest
    client.subscribe("b")
    expect(events).toEqual([1])
  })

  it("follow a new roster, and no longer count a removed voter", () => {
    const { rig, client } = setUp()
    const { events } = client.subscribe("a")
    rig.replica(0).execute(1, of("forged"))
    rig.partitions[0]?.push(new EventReplica())
    rig.roster = { epoch: Epoch(2), voters: ["r1", "r2", "r3"].map(ReplicaId), standbys: [] }
    rig.replica(2).epoch = 2
    client.run(2500)
    rig.replica(1).execute(1, of("forged"))
    client.run()
    rig.emit(of("true"), [2, 3])
    client.run()
    expect(events).toEqual(["true"])
  })

  const lies: Record<string, (answer: WatchAnswer) => WatchAnswer> = {
    "omits an event": (answer) =>
      "events" in answer ? { ...answer, events: answer.events.slice(1) } : answer,
    "alters an event": (answer) =>
      "events" in answer
        ? { ...answer, events: answer.events.map((one) => ({ ...one, event: Uint8Array.of(4, 9) })) }
        : answer,
    "says Expired": () => ({ _tag: "Expired" }),
    "says Diverged": () => ({ _tag: "Diverged" }),
    "says Forbidden": () => ({ _tag: "Forbidden", detail: "no" }),
    "names a distant start": () => ({ _tag: "Position", position: { ...CHANNEL_START, number: 1e9 } }),
  }
  it.each(Object.entries(lies))("wait for a slow replica if a liar %s", (_, lie) => {
    const { rig, client } = setUp()
    rig.replica(0).tamper = (reply) =>
      "answers" in reply ? { ...reply, answers: reply.answers.map(([id, one]) => [id, lie(one)]) } : reply
    const { events, subscriber } = client.subscribe("a")
    for (const index of [0, 1]) rig.replica(index).execute(1, of(1, 2))
    client.run()
    expect(events).toEqual([])
    rig.replica(2).execute(1, of(1, 2))
    client.run()
    expect([events, subscriber.error]).toEqual([[1, 2], undefined])
  })

  it("go on with plain polls if the voters are full", () => {
    const { rig, client } = setUp()
    for (const index of numbers(3))
      rig.replica(index).tamper = (reply) =>
        "answers" in reply ? { ...reply, _tag: "Closed", isFull: true } : reply
    rig.emit(of(1))
    expect(client.subscribe("a", "oldest").events).toEqual([1])
  })
})

const OPENING = {
  _tag: "Watch",
  client: ClientId("crqhmv"),
  subscription: 1,
  logId: "log",
  type: "Agent",
  sequence: 0,
  asked: [],
  withdrawn: [],
} as const

it("a server limits each caller's watches, and forgets abandoned ones", () => {
  const { server, served } = new EventReplica()
  const open = (client: string) =>
    server
      .handle(encodeEventPoll({ ...OPENING, client: ClientId(client) }), served, 0)
      .map(({ bytes }) => decodeEventReply(bytes)?._tag)
  expect(
    numbers(4100)
      .flatMap((i) => open(`greedy--${i}`))
      .indexOf("Closed"),
  ).toBe(4096)
  expect(open("modest--1")).toEqual(["Answers"])
  server.poll(served, 6000)
  expect(server.held).toBe(0)
})

describe("the wait for a run", () => {
  const main: Body = function* (context) {
    yield* context.sleep("1 day")
  }
  const definitions = defineActors([flowOf({ main })])

  function wait(classes = definitions, token?: string) {
    const world = new FlowWorld({ main })
    const id = world.start()
    const voters = world.near.names.map((name) => ({
      tamper: honest,
      get served() {
        return servedEventsOf(world.near.replica(name).status)
      },
    }))
    const client = new WatchRig(
      { nowMs: 0, logId: "log", roster: new EventRig().roster, partitions: [voters] },
      0,
      classes,
    )
    let stops = 0
    awaitRun(client.watcher, { key: "a", token: token ?? tokenOf(id) }, () => stops++)
    return {
      client,
      voters,
      end: () => world.cancel(id),
      stopsAfter: (ms: number) => (client.run(ms), stops),
    }
  }

  it("lasts until the run ends, through restarts and with a voter that cannot wait", () => {
    const { client, end, stopsAfter } = wait()
    client.old = [0]
    expect(stopsAfter(30_000)).toBe(0)
    client.servers.clear()
    expect(stopsAfter(5000)).toBe(0)
    end()
    expect([stopsAfter(50), stopsAfter(5000)]).toEqual([1, 1])
  })

  it("ends at once for an unknown run, a caller that is not allowed, and old voters", () => {
    const old = wait()
    old.client.old = [0, 1]
    for (const { stopsAfter } of [wait(definitions, "unknown"), wait(restricted(definitions)), old])
      expect(stopsAfter(100)).toBe(1)
  })

  it("ends if most voters are silent", () => {
    const { voters, stopsAfter } = wait()
    for (const voter of voters.slice(1)) voter.tamper = lost
    expect(stopsAfter(600)).toBe(1)
  })
})

it("the polls and replies of watches keep their bytes", () => {
  const mark = { number: 1, unread: 2, timeUs: 3, hash: "h" }
  const to = { subscription: 1, partition: 2, epoch: 3 }
  const questions = [
    { _tag: "Locate", number: 4 },
    { _tag: "Read", key: "k", after: mark, quiet: 5 },
    { _tag: "AwaitRun", key: "k", token: "t" },
  ] as const
  const answers: ReadonlyArray<WatchAnswer> = [
    { _tag: "Position", position: CHANNEL_START },
    { _tag: "Events", events: [{ mark, event: Uint8Array.of(7), trace: "t" }] },
    { _tag: "Forbidden", detail: "no" },
    ...(["Expired", "Diverged", "UnknownClass", "Stopped"] as const).map((_tag) => ({ _tag })),
  ]
  const encoded = [
    encodeEventPoll({ ...OPENING, client: ClientId("c"), asked: [...questions.entries()], withdrawn: [9] }),
    encodeEventReply({
      _tag: "Answers",
      ...to,
      sequence: 4,
      polls: 5,
      quiet: 6,
      answers: [...answers.entries()],
    }),
    encodeEventReply({ _tag: "Closed", ...to, isFull: true }),
  ]
  expect(encoded.map((bytes) => bytes.toString("hex"))).toMatchInlineSnapshot(`
    [
      "6502016301036c6f67054167656e74000300650004016501016b010203016805026502016b01740109",
      "66030102030405060700660000653362306334343239386663316331343961666266346338393936666239323432376165343165343634396239333463613439353939316237383532623835350001660101010203016801070174026604026e6f036602046603056605066606",
      "660401020301",
    ]
  `)
})
