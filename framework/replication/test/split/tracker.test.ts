import type { Action } from "@lockstep/actor"
import { GroupName, initialRoster, Partition, partitionOf, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type SplitAttempt, type SplitCommand, TransactionalOutbox } from "../../src/index.ts"
import { type SplitHost, SplitTracker } from "../../src/split/tracker.ts"

const [own, other] = [GroupName("own"), GroupName("other")]
const [staying = "", leaving = ""] = [0, 1].map((partition) =>
  Array.from("abcdefgh").find((key) => partitionOf({ type: "T", key }, { partitions: 2 }) === partition),
)
const host: SplitHost = {
  handOver: () => ({
    position: 9,
    timeNs: 0n,
    roster: initialRoster([ReplicaId("a")]),
    header: new Uint8Array(),
  }),
  prunerOf: () => () => 0,
  pruneTombstones: () => 0,
}

function createPartition() {
  const place = { group: own, partition: Partition(0), partitions: 1 }
  const outbox = new TransactionalOutbox({ ...place, logId: "log", quorum: 1, definitions: new Map() })
  const tracker = new SplitTracker(place, outbox)
  const takes = (command: SplitCommand): boolean => tracker.apply(command, host) !== undefined
  return { outbox, tracker, takes }
}

function hold(group: GroupName, number: number): SplitCommand {
  const attempt: SplitAttempt = { group, number, from: 1, to: 2, tags: false, linked: [] }
  return { _tag: "Hold", attempt }
}

function release(group: GroupName, attempt: number, partitions = 1): SplitCommand {
  return { _tag: "Release", group, attempt, partitions, tags: false }
}

describe("a held partition", () => {
  it("ignores the late commands of an earlier attempt", () => {
    const { takes } = createPartition()
    expect([hold(own, 1), release(own, 1), hold(own, 2)].map(takes)).toEqual([true, true, true])
    const late = [hold(own, 1), release(own, 1), { _tag: "Split", attempt: 1 } as const]
    expect(late.filter(takes)).toEqual([])
    expect(takes({ _tag: "Split", attempt: 2 })).toBe(true)
  })

  it("takes another group's hold only after its release", () => {
    const { takes } = createPartition()
    const commands = [hold(other, 1), hold(own, 1), release(other, 1), hold(own, 1)]
    expect(commands.map(takes)).toEqual([true, false, true, true])
  })

  it("ignores a change of the links that was written before the linked group split", () => {
    const { outbox, takes } = createPartition()
    const change = { _tag: "Link", links: [{ group: other, partitions: 1, quorum: 1, classes: [] }] } as const
    outbox.operatorChanges.apply({ _tag: "Change", revision: 1, id: "first", change })
    expect([hold(other, 1), release(other, 1, 2)].map(takes)).toEqual([true, true])
    expect(outbox.operatorChanges.apply({ _tag: "Change", revision: 2, id: "late", change })).toBe(false)
    expect(outbox.routes.linkTo(other)?.partitions).toBe(2)
  })

  it("awaits no receiver that a linked group has lost in a restore", () => {
    const isDrainedAfterSendingTo = (key: string): boolean => {
      const { outbox, tracker, takes } = createPartition()
      const links = [{ group: other, partitions: 2, quorum: 1, classes: ["T"] }]
      outbox.operatorChanges.apply({
        _tag: "Change",
        revision: 1,
        id: "link",
        change: { _tag: "Link", links },
      })
      const call = { group: other, type: "T", key, member: "m", args: new Uint8Array() }
      outbox.begin(5)
      outbox.record({ type: "T", key, trace: "", hops: 0 }, [{ _tag: "Send", ...call, timer: undefined }])
      outbox.seal()
      takes(hold(other, 1))
      return tracker.isDrained
    }
    expect([staying, leaving].map(isDrainedAfterSendingTo)).toEqual([false, true])
  })
})

describe("a timer whose message waits at the split", () => {
  function divideAfterFiring(receiver: string): TransactionalOutbox {
    const { outbox, takes } = createPartition()
    const timer = { dueMs: 5, everyMs: 0, name: "alarm" }
    const send: Action = {
      _tag: "Send",
      group: own,
      type: "T",
      key: receiver,
      member: "m",
      args: new Uint8Array(),
      timer,
    }
    outbox.begin(5)
    outbox.record({ type: "T", key: staying, trace: "", hops: 0 }, [send])
    outbox.scheduler.fireDue()
    outbox.seal()
    takes(hold(own, 1))
    takes({ _tag: "Split", attempt: 1 })
    return outbox
  }

  it("stays tied to a message that stays with it", () => {
    const { timers, inboxSize } = divideAfterFiring(staying)
    expect([timers.size, timers.firing, inboxSize]).toEqual([1, 1, 1])
  })

  it("counts as sent if the receiver leaves", () => {
    const { timers, inboxSize } = divideAfterFiring(leaving)
    expect([timers.size, timers.firing, inboxSize]).toEqual([0, 0, 0])
  })
})
