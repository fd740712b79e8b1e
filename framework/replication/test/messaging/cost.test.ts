import { encodeMessagingEntry, type MessagingEntry } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { MESSAGING_ENTRY_BYTES_MIN, PACKET_BYTES_MAX } from "../../src/outbox/batch.ts"
import { LinkedGroups } from "../modes/primary-backup/linked-groups.ts"
import { FlowWorld } from "../workflow/flow-world.ts"
import { PartitionedGroup } from "./partitioned-group.ts"
import { R0, World } from "./world.ts"

describe("a slow log", () => {
  it.each([40, 500])("that takes %d ms per entry keeps a short queue, and delivers everything", (entryMs) => {
    const group = new PartitionedGroup(4)
    for (let i = 0; i < 20; i++) {
      group.broadcast(`${i}`)
      group.advance(3 * entryMs, entryMs)
    }
    expect(group.queue.length).toBeLessThanOrEqual(4 * 3)
    group.advance(30 * entryMs, entryMs)
    expect(group.delivered).toBe(20 * 4 * 4)
  })

  it("gets an effect's claim ever more rarely", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.run("mail", () => 1)
      },
    })
    const late = (world.near.log.late = [] as NonNullable<typeof world.near.log.late>)
    const { token } = world.row(world.start())
    world.advance(10_000)
    expect(late.filter(({ bytes }) => Buffer.from(bytes).includes(token))).toHaveLength(4)
  })
})

it("a receiver that does not answer gets one packet in each repetition", () => {
  const world = new World()
  world.far.change({ _tag: "Pause", isPaused: true })
  for (let i = 0; i < 10; i++) world.near.do("a", { send: [{ note: "x".repeat(60_000) }], far: true })
  let sent = 0
  world.isLost = ({ from, replica, bytes }) =>
    from === world.near && replica === R0 && (sent += bytes.length) < 0
  world.advance(2000)
  expect(Math.ceil(sent / PACKET_BYTES_MAX)).toBe(1)
  world.far.change({ _tag: "Pause", isPaused: false })
  expect(world.far.texts("a")).toHaveLength(10)
})

it("a primary with slow backups gathers the arriving batches for one record", () => {
  const world = new LinkedGroups()
  const { near, far } = world
  const position = (): number => far.replica(far.leader).status.messaging?.().position ?? 0
  const [before, disks] = [position(), far.backups.map((name) => far.node(name).disk)]
  for (const disk of disks) disk.isStuck = true
  for (let i = 0; i < 10; i++) near.do("a", { send: [{ note: `${i}` }], far: true })
  expect(position() - before).toBe(1)
  for (const disk of disks) disk.isStuck = false
  world.run()
  expect(far.texts("a")).toHaveLength(10)
})

describe("idle channels", () => {
  function idleGroup(): PartitionedGroup {
    const group = new PartitionedGroup(8)
    group.broadcast("hello")
    group.advance(5000, 10)
    return group
  }

  it("cost each voter a few packets in 10 s, and each process one lookup", () => {
    const group = idleGroup()
    Object.assign(group.counts, { packets: 0, lookups: 0 })
    group.advance(60_000, 500)
    expect(group.counts.packets).toBeGreaterThan(0)
    expect(group.counts.packets).toBeLessThanOrEqual(6 * 8 * 3 * 3)
    expect(group.counts.lookups).toBeLessThan(6 * 3 * 2)
    expect(group.queue).toEqual([])
  })

  it("are not polled", () => {
    const group = idleGroup()
    const { inbound } = group.partitions.at(0)!.replica(R0).status.messaging!().outbox
    const cursorOf = inbound.cursorOf.bind(inbound)
    let reads = 0
    inbound.cursorOf = (from) => (reads++, cursorOf(from))
    group.advance(2000, 100)
    expect(reads).toBe(0)
  })
})

describe("a bundle", () => {
  const bundleOf = ({ membership }: World["far"]): MessagingEntry => ({
    _tag: "Bundle",
    items: [
      { _tag: "Inbound", from: membership, batches: [Uint8Array.of(7)] },
      { _tag: "Ack", to: membership, number: 5 },
      { _tag: "Results", reports: [] },
    ],
  })

  it("keeps its bytes", () => {
    expect(encodeMessagingEntry(bundleOf(new World().far)).toString("hex")).toBe(
      "4c0a010503010003666172000101070101036661720005010200",
    )
  })

  it("fits into the smallest entry that a log must accept", () => {
    const group = new PartitionedGroup(4)
    for (let i = 0; i < 2; i++) group.broadcast("x".repeat(60_000))
    group.advance(1000, 10)
    expect(group.delivered).toBe(32)
    for (const entry of group.entries)
      expect(encodeMessagingEntry(entry).length).toBeLessThan(MESSAGING_ENTRY_BYTES_MIN)
  })

  it.each([3, 4])("is written and read only from rules 4 on (rules %d)", (rules) => {
    const group = new PartitionedGroup(4, rules)
    group.broadcast("hello")
    group.advance(1000, 10)
    expect([group.delivered, group.entries.some(({ _tag }) => _tag === "Bundle")]).toEqual([16, rules === 4])
    const world = new FlowWorld({})
    world.useRules(rules)
    world.near.put(encodeMessagingEntry(bundleOf(world.far)), "replica.r0")
    world.run()
    expect(world.near.replica(R0).status.malformed).toBe(rules === 4 ? 0 : 1)
  })
})
