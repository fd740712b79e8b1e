import { ReplicaId } from "@lockstep/core"
import { encodeMessagingEntry } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Disk } from "../harness/disk.ts"
import type { Step } from "./agent.ts"
import { type Sent, World } from "./world.ts"

const far = (...send: ReadonlyArray<Step>): Step => ({ send, far: true })
const isCursor = ({ packet }: Sent): boolean => packet?._tag === "Cursor"
const outboundOf = ({ near, far: { membership } }: World) => near.outbox.outbound.get(membership)
const keptOf = (world: World) =>
  (outboundOf(world)?.last.number ?? 0) - (outboundOf(world)?.trimmed.number ?? 0)

/** Returns the packets with which the near replicas would send a script, and keeps them from arriving. */
function intercept(world: World, step: Step): ReadonlyArray<Sent> {
  world.near.call("run", "a", [step])
  return world.inFlight.splice(0)
}

describe("a message within a partition", () => {
  it("runs after the entry's commands, in the same entry", () => {
    const { near } = new World()
    const entries = near.log.entries.length
    near.client.issue("run", "a", [{ send: [{ note: "message" }], to: "b" }])
    near.client.issue("run", "b", [{ note: "command" }])
    near.run()
    expect(near.log.entries.length - entries).toBe(2) // the session and the batch
    expect(near.texts("b")).toEqual(["command", "message"])
  })

  it("waits for the next entry beyond the limit for one entry, and keeps its order", () => {
    const { near } = new World()
    near.limit({ perEntry: 2 })
    const notes = ["1", "2", "3", "4", "5"]
    near.do("a", ...notes.map((note) => ({ send: [{ note }], to: "b" })))
    expect(near.writersOf("Tick").length).toBeGreaterThanOrEqual(2)
    expect(near.texts("b")).toEqual(notes)
  })
})

describe("a command that fails", () => {
  it("sends nothing under rollback, also when earlier commands are replayed to undo it", () => {
    const world = new World()
    world.near.do("a", far({ note: "kept" }))
    world.near.do("a", far({ note: "undone" }), { send: [], options: { after: "1s" } }, { fail: "No" })
    expect([world.far.texts("a"), world.near.outbox.timers.size]).toEqual([["kept"], 0])
  })

  it("keeps its messages if it keeps its state", () => {
    const world = new World()
    world.far.do("a", { send: [{ note: "kept" }] }, { fail: "No" })
    expect(world.near.texts("a")).toEqual(["kept"])
  })
})

describe("a channel", () => {
  it("delivers in order without waiting for a timer, names the sender, and is trimmed", () => {
    const world = new World()
    for (const note of ["1", "2", "3"]) world.near.do("a", far({ note }), far({ note: `${note}+` }))
    const { notes } = world.far.stateOf("a")
    expect(notes.map(({ text }) => text)).toEqual(["1", "1+", "2", "2+", "3", "3+"])
    expect([new Set(notes.map(({ id }) => id)).size, notes[0]?.caller]).toEqual([6, "near:Agent:a"])
    world.advance(2000)
    expect([keptOf(world), world.near.outbox.backlog.bytes]).toEqual([0, 0])
  })

  it("writes nothing to either log while it is idle", () => {
    const world = new World()
    world.near.do("a", far({ note: "1" }))
    world.advance(5000)
    const entries = () => [world.near.log.entries.length, world.far.log.entries.length]
    const before = entries()
    world.advance(120_000)
    expect([entries(), world.near.events]).toEqual([before, []])
  })

  it("reports no stall at a voter that has missed the last cursors, while the receiver is away", () => {
    const world = new World()
    world.near.do("a", far({ note: "1" }))
    world.advance(2000)
    world.isLost = (sent) => {
      const { from, replica, bytes } = sent
      if (isCursor(sent))
        for (const name of world.near.names.slice(1))
          world.near.step(name, { _tag: "Channel", from: from.membership, replica, bytes })
      return isCursor(sent)
    }
    world.near.do("a", far({ note: "2" }))
    world.advance(2000)
    world.isLost = () => true
    world.advance(40_000)
    expect([keptOf(world), world.near.events]).toEqual([0, []])
  })

  it("splits an entry's messages by size", () => {
    const world = new World()
    const notes = ["a", "b", "c", "d", "e"].map((letter) => letter.repeat(60_000))
    world.near.do("a", ...notes.map((note) => far({ note })))
    expect([outboundOf(world)?.last.number, world.far.texts("a")]).toEqual([3, notes])
  })

  it("executes nothing twice when a restarted sender repeats what was not trimmed", () => {
    const world = new World()
    world.isLost = isCursor
    world.near.do("a", far({ note: "once" }))
    world.near.restartAll()
    world.advance(10_000)
    expect([keptOf(world), world.far.texts("a")]).toEqual([1, ["once"]])
  })

  it("is trimmed up to a later acknowledgement if an earlier one was lost", () => {
    const world = new World()
    world.isLost = isCursor
    world.near.do("a", far({ note: "1" }))
    world.advance(1000)
    expect(keptOf(world)).toBe(1)
    world.isLost = () => false
    world.near.do("a", far({ note: "2" }))
    world.advance(1000)
    world.near.do("a", far({ note: "3" }))
    expect([outboundOf(world)?.trimmed.number, world.far.texts("a")]).toEqual([2, ["1", "2", "3"]])
  })

  it("does not send a handler's messages anew when its batch arrives again", () => {
    const world = new World()
    const copies = intercept(world, far({ send: [{ note: "reply" }] }))
    const batches = copies
      .flatMap(({ packet }) => (packet?._tag === "Copies" ? packet.batches : []))
      .slice(0, 1)
    for (const _ of [1, 2]) {
      for (const sent of copies) world.deliver(sent)
      for (const voter of world.far.names)
        world.far.put(
          encodeMessagingEntry({ _tag: "Inbound", from: world.near.membership, batches }),
          `replica.${voter}`,
        )
      world.advance(1000)
    }
    expect(world.near.texts("a")).toEqual(["reply"])
  })

  it("ignores a batch that only one voter, or a stranger, sends or appends", () => {
    const [forged] = intercept(new World(), far({ note: "forged" }))
    if (forged?.packet?._tag !== "Copies") throw new Error("no copy was sent")
    const world = new World()
    const entry = encodeMessagingEntry({
      _tag: "Inbound",
      from: world.near.membership,
      batches: forged.packet.batches,
    })
    for (const name of ["r0", "r0", "r9"]) {
      world.deliver({ from: world.near, replica: ReplicaId(name), bytes: forged.bytes })
      world.far.put(entry, `replica.${name}`)
    }
    world.far.put(entry, "client.r1")
    world.advance(5000)
    world.near.do("a", far({ note: "true" }))
    expect(world.far.texts("a")).toEqual(["true"])
  })

  it("sends no more than a window ahead of the acknowledgements", () => {
    const world = new World()
    world.near.limit({ windowBatches: 2 })
    world.isLost = isCursor
    for (const note of ["1", "2", "3", "4"]) world.near.do("a", far({ note }))
    expect(world.far.texts("a")).toEqual(["1", "2"])
    world.isLost = () => false
    world.advance(5000)
    expect(world.far.texts("a")).toEqual(["1", "2", "3", "4"])
  })

  it("waits until every lease has ended or expired, also across a restart", () => {
    const world = new World()
    const lease = (owner: string, durationMs: number): void =>
      world.far.change({ _tag: "Lease", owner, durationMs })
    lease("the first", 2000)
    lease("the second", 60_000)
    world.near.do("a", far({ note: "1" }))
    world.advance(1500)
    lease("the first", 3000)
    lease("the second", 0)
    for (let hops = 10; hops < 18; hops++) world.far.limit({ hops }) // leads to a checkpoint
    world.far.restartAll()
    world.advance(2500)
    expect([world.far.outbox.leases, world.far.texts("a")]).toMatchObject([[{ owner: "the first" }], []])
    world.advance(8000)
    expect([world.far.outbox.leases, world.far.texts("a"), world.far.digests.size]).toEqual([[], ["1"], 1])
  })

  it("waits for a paused receiver, reports the stall after 30 s, and then goes on", () => {
    const world = new World()
    world.far.change({ _tag: "Pause", isPaused: true })
    world.near.do("a", far({ note: "1" }))
    world.advance(29_000)
    expect([world.near.events, world.far.texts("a")]).toEqual([[], []])
    world.advance(2000)
    world.far.change({ _tag: "Pause", isPaused: false })
    world.advance(5000)
    expect(world.near.events).toEqual([
      { event: "channel-stalled", to: "far/0", detail: expect.stringContaining("No message is lost") },
      { event: "channel-resumed", to: "far/0" },
    ])
    expect(world.far.texts("a")).toEqual(["1"])
  })

  it("stalls and says so if a restored sender uses a number again, until the cursor is reset", () => {
    const world = new World()
    const { near } = world
    near.do("a", far({ note: "1" }))
    world.advance(2000)
    const backup = near.log.entries.length
    near.do("a", far({ note: "orphan" }))
    near.log.entries.length = backup
    for (const node of near.nodes.values()) node.disk = new Disk()
    near.restartAll()
    near.renewClient()
    world.advance(1000)
    near.do("a", far({ note: "2" }))
    near.do("a", far({ note: "3" }))
    world.advance(31_000)
    expect([keptOf(world), world.far.texts("a")]).toEqual([2, ["1", "orphan"]])
    expect(near.events).toEqual([
      expect.objectContaining({ detail: expect.stringContaining("another history") }),
    ])

    const [from, to] = [near.membership, outboundOf(world)!.trimmed]
    world.far.change({ _tag: "Reset", from, expected: world.far.outbox.inbound.cursorOf(from), to })
    world.advance(6000)
    expect([keptOf(world), world.far.texts("a")]).toEqual([0, ["1", "orphan", "2", "3"]])
  })
})

describe("a dead letter", () => {
  it("keeps a failed message without blocking its channel, until an operator retries or drops it", () => {
    const world = new World()
    world.near.do("a", far({ note: "tried" }, { fail: "Broke" }), far({ note: "next" }))
    const letters = () => [...world.far.outbox.deadLetters()]
    const numbers = () => letters().map(({ delivery }) => delivery.number)
    expect(letters()).toMatchObject([{ code: "Broke", detail: '{"amount":"5"}' }])
    expect(world.far.events).toEqual([
      { event: "dead-letter", letter: numbers()[0], sender: "near:Agent", target: "Far/run", code: "Broke" },
    ])
    world.far.change({ _tag: "Retry", letters: numbers() })
    const { notes } = world.far.stateOf("a")
    expect([notes.map(({ text }) => text), notes[2]?.id]).toEqual([["tried", "next", "tried"], notes[0]?.id])
    world.far.change({ _tag: "Drop", letters: numbers() })
    expect([letters(), world.far.outbox.backlog.bytes]).toEqual([[], 0])
  })
})

describe("a timer whose link was removed", () => {
  it("becomes a dead letter, which a retry delivers once the link is back", () => {
    const world = new World()
    const { near } = world
    near.do("a", { send: [{ note: "late" }], far: true, options: { after: "1s" } })
    near.change({ _tag: "Link", links: [] })
    world.advance(2000)
    const letters = [...near.outbox.deadLetters()]
    expect(letters).toMatchObject([{ code: "Unlinked" }])
    near.change({
      _tag: "Link",
      links: [{ group: world.far.name, partitions: 1, quorum: 2, classes: ["Far"] }],
    })
    near.change({ _tag: "Retry", letters: letters.map(({ delivery }) => delivery.number) })
    world.advance(2000)
    expect([world.far.texts("a"), near.outbox.deadLetterCount]).toEqual([["late"], 0])
  })
})

describe("a backlog at its limit", () => {
  it("refuses the class's commands before they execute, answers queries, and loses nothing", () => {
    const world = new World()
    const { near } = world
    near.limit({ classBacklogBytes: 1000, partitionBacklogBytes: 1000 })
    world.isLost = () => true
    near.do("a", far({ note: "x".repeat(1000) }))
    expect(near.do("a").outcome).toMatchObject({ _tag: "Refused" })
    expect(near.stateOf("a").runs).toBe(1)
    world.isLost = () => false
    world.advance(5000)
    expect([near.do("a").outcome?._tag, world.far.texts("a").length]).toEqual(["Returned", 1])
  })
})

describe("an operator's change", () => {
  it("takes effect only at the next revision, and only from an operator", () => {
    const { near } = new World()
    const { revision } = near.outbox.settings
    const pause = (at: number) =>
      encodeMessagingEntry({
        _tag: "Change",
        revision: at,
        id: "x",
        change: { _tag: "Pause", isPaused: true },
      })
    near.put(pause(revision), "operator")
    near.put(pause(revision + 2), "operator")
    near.put(pause(revision + 1), "replica.r0")
    near.run()
    expect(near.outbox.settings).toMatchObject({ revision, isPaused: false })
  })
})
