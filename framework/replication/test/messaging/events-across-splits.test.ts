import { ClientId, InvalidArgument, partitionOf } from "@lockstep/core"
import { CursorDiverged, encodeEventPoll, type EventReply } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { EventRig } from "./event-rig.ts"
import { WatchRig } from "./watch-rig.ts"

const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)
const round = (number: number) => KEYS.map((key) => [key, number] as const)
const keyIn = (partition: number, partitions: number): string =>
  KEYS.find((key) => partitionOf({ type: "Agent", key }, { partitions }) === partition) ?? ""

/** Returns the different sequences of events that the keys have had. */
function sequencesOf(received: ReadonlyArray<{ key: string; event: unknown }>): ReadonlyArray<string> {
  const eventsOf = (key: string) => received.filter((one) => one.key === key).map(({ event }) => event)
  return [...new Set(KEYS.map((key) => eventsOf(key).join()))]
}

describe("a subscription to a class", () => {
  it("gets each event once while the partitions split at different moments", () => {
    const rig = new EventRig(2)
    const subscriber = rig.subscribe()
    rig.emit(round(1))
    const first = rig.read(subscriber)
    rig.emit(round(2))
    rig.split(4, [0])
    rig.emit(round(3))
    const second = rig.read(subscriber)
    rig.emit(round(4))
    rig.split(4, [1])
    rig.emit(round(5))
    expect(sequencesOf([...first, ...second, ...rig.read(subscriber, 1000)])).toEqual(["1,2,3,4,5"])
  })

  it("resumes from cursors of any age, whatever number of partitions its client knows", () => {
    const rig = new EventRig(1)
    const subscriber = rig.subscribe()
    const received = [2, 6, undefined].flatMap((partitions, index) => {
      rig.emit(round(2 * index))
      const read = rig.read(subscriber)
      rig.emit(round(2 * index + 1))
      if (partitions !== undefined) rig.split(partitions)
      return read
    })
    received.push(...rig.read(subscriber))
    for (const [index, { cursor }] of received.entries()) {
      if (index % 5 > 0) continue
      const known = rig.logs(cursor.startsWith("e1") ? [1, 2, 6][index % 3] : [6, 1, 2][index % 3])
      const rest = rig.read(rig.subscribe({ ...known, after: cursor }))
      expect(sequencesOf([...received.slice(0, index + 1), ...rest])).toEqual(["0,1,2,3,4,5"])
    }
  })

  it.each([1, 3])("reads from the oldest event with a client that knows %i partitions", (count) => {
    const rig = new EventRig(1)
    rig.emit(round(1))
    rig.split(3)
    rig.emit(round(2))
    expect(sequencesOf(rig.read(rig.subscribe({ ...rig.logs(count), after: "oldest" })))).toEqual(["1,2"])
  })

  it("waits for voters that lag behind a cursor from before the split", () => {
    const rig = new EventRig(1)
    const subscriber = rig.subscribe()
    rig.emit(round(1), [0, 1])
    const after = rig.read(subscriber).at(-1)?.cursor
    rig.partitions = new EventRig(1).partitions
    rig.split(2)
    const resumed = rig.subscribe({ after })
    expect([rig.read(resumed), resumed.error]).toEqual([[], undefined])
  })

  it("waits for voters that lag behind the split that its cursor knows", () => {
    const [rig, slow] = [new EventRig(1), new EventRig(1)]
    rig.split(2)
    const resumed = slow.subscribe({ after: rig.subscribe().start })
    slow.emit(round(1))
    expect([slow.read(resumed), resumed.start]).toEqual([[], undefined])
    slow.split(2)
    expect(sequencesOf(slow.read(resumed))).toEqual(["1"])
  })

  it("diverges if the group was restored with fewer partitions than its cursor has", () => {
    const [rig, restored] = [new EventRig(1), new EventRig(1)]
    rig.split(2)
    restored.partitions = [[0, 1, 2].map((index) => restored.replica(index).restored("new"))]
    restored.logId = "new"
    expect(restored.subscribe({ after: rig.subscribe().start }).error).toBeInstanceOf(CursorDiverged)
  })

  it("refuses a cursor that is cut short, from before or after the split", () => {
    const rig = new EventRig(2)
    const before = rig.subscribe().start ?? ""
    rig.split(4)
    for (const cursor of [before, rig.subscribe().start ?? ""])
      for (let length = 0; length < cursor.length; length++)
        expect(() => rig.subscribe({ after: cursor.slice(0, length) })).toThrow(InvalidArgument)
  })

  it("believes neither one voter's count nor a split that is not committed", () => {
    const rig = new EventRig(1)
    rig.replica(0).tamper = (reply): EventReply => ({ ...reply, _tag: "Moved", partitions: 2, tags: false })
    const subscriber = rig.subscribe()
    rig.emit(round(1))
    expect(sequencesOf(rig.read(subscriber))).toEqual(["1"])
    rig.split(2)
    for (const one of rig.partitions[0] ?? []) one.split = one.split && { ...one.split, isCommitted: false }
    rig.emit(round(2))
    expect(rig.read(subscriber)).toEqual([])
  })

  it("is refused if its client is of an earlier version", () => {
    const rig = new EventRig(1)
    const subscriber = rig.subscribe({ client: ClientId("reader--rqhm") })
    rig.emit(round(1))
    expect(rig.read(subscriber)).toEqual([])
    expect(subscriber.error?.message).toContain("Upgrade the caller")
  })

  it("adds its count to the poll of a group that has not split", () => {
    const poll = {
      _tag: "Read",
      client: ClientId("crqhmv"),
      subscription: 1,
      logId: "l",
      type: "A",
      number: 2,
    } as const
    expect(encodeEventPoll({ ...poll, partitions: 4 })).toEqual(Buffer.of(...encodeEventPoll(poll), 4))
  })
})

describe("a subscription to one key", () => {
  function followed(rig: EventRig, consumer: ReturnType<WatchRig["add"]>, partition: number): WatchRig {
    const client = new WatchRig(rig, partition, undefined, rig.partitions.length)
    consumer.subscriber.follow(client.watcher, { ...rig.logs(), hasSplit: true })
    consumer.read()
    client.run()
    return client
  }

  it.each([0, 1])("continues in partition %i, and sees nothing of the split before", (partition) => {
    const rig = new EventRig(1)
    const client = new WatchRig(rig)
    const consumer = client.subscribe(keyIn(partition, 2))
    rig.emit(round(1))
    client.run()
    rig.emit(round(2))
    rig.split(2)
    rig.emit(round(3))
    client.run(300)
    expect([consumer.events, client.expansion]).toEqual([[1], 2])
    followed(rig, consumer, partition)
    expect(consumer.events).toEqual([1, 2, 3])
  })

  it("does not expire in the child because other actors' events were trimmed before the split", () => {
    const rig = new EventRig(1)
    const client = new WatchRig(rig)
    const consumer = client.subscribe(keyIn(1, 2))
    rig.emit([[keyIn(0, 2), 0]])
    client.run(5000)
    for (const one of rig.partitions[0] ?? []) one.limits = { ...one.limits, eventRetentionMs: 1000 }
    rig.emit([])
    rig.split(2)
    rig.emit(round(1))
    followed(rig, consumer, 1)
    expect([consumer.events, consumer.subscriber.error]).toEqual([[1], undefined])
  })

  it("resumes from the class's cursors of before and after the split", () => {
    const [rig, key] = [new EventRig(1), keyIn(1, 2)]
    const subscriber = rig.subscribe()
    const cursors = [1, 2].map((number) => {
      rig.emit(round(number))
      if (number === 2) rig.emit([[key, 2.5]])
      const cursor = rig.read(subscriber).at(-1)?.cursor
      if (number === 1) rig.split(2)
      return cursor
    })
    rig.emit(round(3))
    const consumers = cursors.map((cursor) => new WatchRig(rig).subscribe(key, cursor))
    for (const consumer of consumers) followed(rig, consumer, 1)
    expect(consumers.map(({ events }) => events)).toEqual([[2, 2.5, 3], [3]])
  })

  it("does not believe one voter's count", () => {
    const rig = new EventRig(1)
    rig.replica(0).tamper = (reply): EventReply => ({ ...reply, _tag: "Moved", partitions: 2, tags: false })
    const client = new WatchRig(rig)
    const consumer = client.subscribe("k0")
    rig.emit(round(1))
    client.run()
    expect([consumer.events, client.expansion]).toEqual([[1], undefined])
  })
})
