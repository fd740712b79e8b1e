import { ClientId, Epoch, InvalidArgument, partitionOf, ReplicaId } from "@lockstep/core"
import {
  CursorDiverged,
  CursorExpired,
  DEFAULT_MESSAGING_LIMITS,
  encodeEventPoll,
  encodeEventReply,
  type EventReply,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { CHANNEL_START } from "../../src/outbox/batch.ts"
import { type Emitted, EventReplica, EventRig } from "./event-rig.ts"
import { WatchRig } from "./watch-rig.ts"

const DAY_MS = 86_400_000

/** Events of actor `a`. */
const of = (...events: ReadonlyArray<unknown>): Emitted => events.map((event) => ["a", event])
const numbers = (count: number): Array<number> => Array.from({ length: count }, (_, i) => i)

/** Returns the cursor after the last event that the rig keeps. */
function endOf(rig: EventRig): string | undefined {
  return rig.read(rig.subscribe({ after: "oldest" })).at(-1)?.cursor
}

describe("a subscriber", () => {
  it("resumes exactly after any event, in the middle of a batch and across partitions", () => {
    const rig = new EventRig(3)
    for (const entry of numbers(2)) rig.emit(numbers(12).map((i) => [`k${i % 6}`, 12 * entry + i]))
    const all = rig.read(rig.subscribe({ after: "oldest" }))
    expect(all).toHaveLength(24)
    const k1 = all.filter(({ key }) => key === "k1").map(({ event }) => event)
    expect(k1).toEqual([1, 7, 13, 19])
    for (const [index, { cursor }] of all.entries()) {
      const rest = all.slice(index + 1).map(({ event }) => event)
      const resumed = rig.events(rig.subscribe({ after: cursor }))
      expect(resumed).toHaveLength(rest.length)
      expect(new Set(resumed)).toEqual(new Set(rest))
    }
  })

  it("reads one key, also from a cursor of the whole class", () => {
    const rig = new EventRig(3)
    const { start } = rig.subscribe()
    rig.emit(numbers(12).map((i) => [`k${i % 6}`, i]))
    const client = new WatchRig(rig, partitionOf({ type: "Agent", key: "k2" }, { partitions: 3 }))
    const [first, second, ...others] = client.subscribe("k2", start).received
    expect([first?.event, second?.event, others]).toEqual([2, 8, []])
    expect(client.subscribe("k2", first?.cursor).events).toEqual([8])
    expect(() => client.subscribe("k3", first?.cursor)).toThrow(/with the same `key`/)
    expect(() => rig.subscribe({ after: first?.cursor })).toThrow(/with the same `key`/)
  })

  it("receives more events than one batch or reply holds", () => {
    const rig = new EventRig()
    const large = numbers(9).map((i) => String(i).repeat(60_000))
    rig.emit(of(...large))
    expect(rig.replica(0).log.channelOf("Agent").last.number).toBe(5)
    expect(rig.events(rig.subscribe({ after: "oldest" }), 1000)).toEqual(large)
  })

  it("refuses a cursor that is cut short, mistyped or of another class", () => {
    const rig = new EventRig(2)
    const { start = "" } = rig.subscribe()
    const wrong = [...numbers(start.length).map((length) => start.slice(0, length)), `${start}\n`, "latest"]
    for (const after of wrong) expect(() => rig.subscribe({ after })).toThrow(InvalidArgument)
    expect(() => rig.subscribe({ after: start, type: "Far" })).toThrow("is from the events of Agent")
  })

  it("follows a new roster, and no longer counts a removed voter", () => {
    const rig = new EventRig()
    const subscriber = rig.subscribe()
    rig.partitions[0]?.push(new EventReplica())
    rig.roster = { epoch: Epoch(2), voters: ["r1", "r2", "r3"].map(ReplicaId), standbys: [] }
    for (const index of [1, 2, 3]) rig.replica(index).epoch = 2
    rig.read(subscriber, 2500)
    for (const index of [0, 1]) rig.replica(index).execute(rig.nowMs, of("forged"))
    expect(rig.events(subscriber)).toEqual([])
    rig.emit(of("true"), [2, 3])
    expect(rig.events(subscriber)).toEqual(["true"])
  })

  it("asks again when replies are lost", () => {
    const rig = new EventRig()
    const subscriber = rig.subscribe()
    for (const index of [0, 1]) rig.replica(index).tamper = () => undefined
    rig.emit(of(1))
    expect(rig.events(subscriber)).toEqual([])
    rig.replica(1).tamper = (reply) => reply
    expect(rig.events(subscriber, 3000)).toEqual([1])
  })
})

describe("one liar", () => {
  it("cannot forge an event, however often it says so", () => {
    const rig = new EventRig()
    const subscriber = rig.subscribe()
    rig.emit(of("forged"), [0])
    expect(rig.events(subscriber, 7000)).toEqual([])
    rig.emit(of("true"), [1, 2])
    expect(rig.events(subscriber)).toEqual(["true"])
  })

  const position = { ...CHANNEL_START, timeUs: 1e15 }
  const lies: Record<string, (reply: EventReply) => EventReply> = {
    "the cursor is trimmed": (reply) => ({ ...reply, position: { ...position, number: 1e9 }, batches: [] }),
    "the cursor is from another history": (reply) => ({ ...reply, position, batches: [] }),
    "the channel is empty": (reply) => ({ ...reply, position: CHANNEL_START, batches: [] }),
    "the caller may not read": (reply) => ({ ...reply, _tag: "Forbidden", detail: "no" }),
    "a batch is garbage": (reply) => ({ ...reply, batches: [Uint8Array.of(255)] }),
  }
  it.each(Object.entries(lies))("and a slow replica change nothing by claiming that %s", (_, lie) => {
    const rig = new EventRig()
    rig.emit(of(1))
    rig.emit(of(2), [0, 1])
    const [lagging, after] = [rig.nowMs, endOf(rig)]
    rig.replica(0).tamper = lie
    const subscriber = rig.subscribe({ after })
    expect([rig.events(subscriber, 4000), subscriber.error]).toEqual([[], undefined])
    rig.replica(2).execute(lagging, of(2))
    rig.emit(of(3))
    expect([rig.events(subscriber), subscriber.error]).toEqual([[3], undefined])
  })

  it.each(Object.entries(lies))("cannot move the start of a subscription by claiming that %s", (_, lie) => {
    const rig = new EventRig()
    for (const event of [1, 2]) rig.emit(of(event))
    rig.replica(0).tamper = lie
    const subscriber = rig.subscribe()
    rig.emit(of(3))
    expect(rig.events(subscriber)).toEqual([3])
  })
})

describe("the start of a subscription without a cursor", () => {
  it("is found although the voters never have the same last batch", () => {
    const rig = new EventRig()
    const [ahead, behind] = [rig.replica(0), rig.replica(1)]
    rig.replica(2).tamper = () => undefined
    ahead.execute(0, of(0))
    behind.tamper = (reply) => {
      behind.execute(behind.position, of(behind.position))
      ahead.execute(ahead.position, of(ahead.position))
      return reply
    }
    const subscriber = rig.subscribe()
    behind.tamper = (reply) => reply
    expect(rig.events(subscriber)[0]).toBe(1)
  })
})

describe("a server", () => {
  it("releases no event before its entry is committed", () => {
    const rig = new EventRig()
    const subscriber = rig.subscribe()
    rig.emit(of(1))
    for (const index of [0, 1]) rig.replica(index).uncommitted = 1
    expect(rig.events(subscriber, 4000)).toEqual([])
    rig.replica(1).uncommitted = 0
    expect(rig.events(subscriber, 100)).toEqual([1])
  })

  it("drops an uncommitted answer when its replica stops serving, as a deposed primary does", () => {
    const [replica, before] = [new EventReplica(), new EventReplica()]
    const read = {
      _tag: "Read",
      client: ClientId("crqhmv"),
      subscription: 1,
      logId: "log",
      type: "Agent",
    } as const
    replica.execute(1, of("lost"))
    const [{ server }, uncommitted] = [replica, { ...replica.served, committed: 0 }]
    expect(server.handle(encodeEventPoll({ ...read, number: 0 }), uncommitted, 0)).toEqual([])
    expect(server.poll({ ...uncommitted, committed: undefined }, 1)).toEqual([])
    for (const { key } of replica.store.rows()) replica.store.load(key, undefined)
    expect(server.poll({ ...replica.served, committed: 1 }, 2)).toEqual([])
    expect([server.held, replica.log.channelOf("Agent")]).toEqual([1, before.log.channelOf("Agent")])
  })

  it("holds a bounded number of polls, leaves room for other callers, and forgets abandoned ones", () => {
    const { server, served } = new EventReplica()
    const poll = (client: string, subscription: number) =>
      server.handle(
        encodeEventPoll({
          _tag: "Read",
          client: ClientId(client),
          subscription,
          logId: "log",
          type: "Agent",
          number: 0,
        }),
        served,
        0,
      )
    expect(numbers(1100).flatMap((i) => poll(`greedy--rqhmv${i}`, 1))).toHaveLength(1100 - 1024)
    expect([poll("modest--rqhmv", 1), poll("modest--rqhmv", 1), server.held]).toEqual([[], [], 1025])
    for (const i of numbers(4000)) poll(`crqhmv${i}`, 1)
    expect(server.held).toBe(4096)
    expect([server.poll({ ...served, committed: undefined }, 6000), server.held]).toEqual([[], 0])
  })

  it("refuses a class that it does not host", () => {
    expect(new EventRig().subscribe({ type: "Ghost" }).error?.message).toMatch(
      /^Ghost: .* no class of this name/,
    )
  })
})

describe("retention", () => {
  it("trims old events in an idle log, which ends only the cursors before them", () => {
    const rig = new EventRig()
    rig.emit(of(1, 2))
    const [first, last] = rig.read(rig.subscribe({ after: "oldest" }))
    const dueMs = rig.replica(0).log.trimDueMs(DEFAULT_MESSAGING_LIMITS) ?? 0
    expect(dueMs / DAY_MS).toBeCloseTo(7.11, 2)
    rig.nowMs = dueMs
    rig.emit([])
    expect([...rig.replica(0).store.rows()].map(({ key }) => key)).toEqual(["eAgent"])
    expect(rig.replica(0).log.trimDueMs(DEFAULT_MESSAGING_LIMITS)).toBeUndefined()
    rig.emit(of(3))
    const late = rig.subscribe({ after: first?.cursor })
    expect([rig.events(late), late.error]).toEqual([[], expect.any(CursorExpired)])
    expect(rig.events(rig.subscribe({ after: last?.cursor }))).toEqual([3])
  })

  it("keeps the newest events within the size limit, and `oldest` follows a trim that overtakes it", () => {
    const rig = new EventRig()
    for (const index of [0, 1, 2])
      rig.replica(index).limits = { ...DEFAULT_MESSAGING_LIMITS, eventBytes: 5000 }
    const [fromNow, fromOldest] = [rig.subscribe().start, rig.subscribe({ after: "oldest" })]
    for (const event of numbers(100)) rig.emit(of(event))
    expect(rig.replica(0).log.channelOf("Agent").bytes).toBeLessThanOrEqual(5000)
    expect(rig.events(fromOldest)).toEqual(numbers(100).slice(90))
    expect(rig.subscribe({ after: fromNow }).error).toBeInstanceOf(CursorExpired)
  })
})

describe("after a restore", () => {
  function restored() {
    const rig = new EventRig()
    rig.emit(of(1, 2))
    const backup = numbers(3).map(() => rig.replica(0).restored("new"))
    rig.emit(of("lost", "lost too"))
    const cursors = rig.read(rig.subscribe({ after: "oldest" })).map(({ cursor }) => cursor)
    rig.partitions = [backup]
    rig.logId = "new"
    return { rig, cursors }
  }

  it("a cursor whose history was in the backup goes on", () => {
    const { rig, cursors } = restored()
    rig.emit(of(3))
    expect(rig.events(rig.subscribe({ after: cursors[0] }))).toEqual([2, 3])
    expect(rig.events(rig.subscribe({ after: cursors[1] }))).toEqual([3])
  })

  it("a later cursor has diverged, before and after its batch's number is used again", () => {
    const { rig, cursors } = restored()
    for (const event of numbers(3)) {
      for (const after of cursors.slice(2))
        expect(rig.subscribe({ after }).error).toBeInstanceOf(CursorDiverged)
      rig.emit(of(event, event))
    }
  })

  it.each([1, 2, 3])(
    "a running subscriber notices that its log has lost events, and has %i new ones",
    (count) => {
      const rig = new EventRig()
      for (const event of [1, 2]) rig.emit(of(event))
      const subscriber = rig.subscribe()
      rig.partitions = new EventRig().partitions
      for (const event of numbers(count)) rig.emit(of(event))
      expect([rig.events(subscriber, 2500), subscriber.error]).toEqual([[], expect.any(CursorDiverged)])
    },
  )
})

it("the formats of event rows, polls, replies and cursors keep their bytes", () => {
  const rig = new EventRig()
  rig.emit(of(1, 2))
  const hex = (bytes: Uint8Array | undefined): string => Buffer.from(bytes ?? []).toString("hex")
  const poll = { client: ClientId("c"), subscription: 1, logId: "log", type: "Agent", number: 2 }
  const to = { subscription: 1, partition: 2, epoch: 3 }
  const batches = [Uint8Array.of(7)]
  expect({
    rows: Array.from(rig.replica(0).store.rows(), (row) => `${row.key} ${hex(row.encode())}`),
    polls: (["Locate", "Read"] as const).map((_tag) => hex(encodeEventPoll({ _tag, ...poll }))),
    replies: [
      encodeEventReply({ _tag: "Batches", ...to, asked: 4, position: CHANNEL_START, batches }),
      encodeEventReply({ _tag: "Forbidden", ...to, detail: "no" }),
      encodeEventReply({ _tag: "UnknownClass", ...to }),
    ].map(hex),
    cursors: [
      rig.read(rig.subscribe({ after: "oldest" }))[0]?.cursor,
      new WatchRig(rig).subscribe("a", "oldest").received[0]?.cursor,
    ],
  }).toMatchInlineSnapshot(`
    {
      "cursors": [
        "e1:Agent:836ff184e7b41b1e::1-1-lgdk-0e0b444674f0b494",
        "e1:Agent:836ff184e7b41b1e:ca978112ca1bbdca:1-1-lgdk-0e0b444674f0b494",
      ],
      "polls": [
        "6500016301036c6f67054167656e7402",
        "6501016301036c6f67054167656e7402",
      ],
      "replies": [
        "660001020304006533623063343432393866633163313439616662663463383939366662393234323761653431653436343962393334636134393539393162373835326238353500010107",
        "6601010203026e6f",
        "6602010203",
      ],
      "rows": [
        "eAgent 01054167656e740065336230633434323938666331633134396166626634633839393666623932343237616534316534363439623933346361343935393931623738353262383535000130653062343434363734663062343934393861313465333331643035656362613133623538633461303834663232373436616235653937373033343938643634a88c3de103",
        "vAgent:1 01510135383432306434663938386433306662326437393264636534646439376138353937333636393663636165633133313539386435633731666665333638623134a88c3d02016102040100016102040200",
      ],
    }
  `)
})
