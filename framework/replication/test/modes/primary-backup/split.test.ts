import { type ActorContext, Command, defineActors, KEYS_METHOD, Query, Replicated } from "@lockstep/actor"
import {
  bucketDigest,
  encode,
  sliceOf,
  OPERATOR_SOURCE,
  Partition,
  partitionOf,
  type ReplicaId,
} from "@lockstep/core"
import { LogCursor, primaryBackup, type SplitView } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decodeSnapshot } from "../../../src/modes/primary-backup/snapshot.ts"
import { encodeSplitCommand, type SplitCommand } from "../../../src/split/entry.ts"
import { Division } from "../../../src/storage/division.ts"
import { Call, value } from "../../harness/call.ts"
import {
  type Group,
  LinkedGroups,
  type LinkedGroupsOptions,
  SEMI_SYNCHRONOUS,
  SYNCHRONOUS,
} from "./linked-groups.ts"

const ASYNCHRONOUS = primaryBackup({ replication: "asynchronous" })

/** Has no messaging, and the name of `Agent`, so that both have the same keys in each partition. */
@Replicated({ name: "Agent", version: 1, mode: SYNCHRONOUS, group: "near" })
class Plain {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }

  @Command()
  remove(context: ActorContext): void {
    context.delete()
  }

  @Query()
  get(): number {
    return this.count
  }
}

const keysOf = (partition: number): ReadonlyArray<string> =>
  Array.from({ length: 20 }, (_, i) => `k${i}`).filter(
    (key) => partitionOf({ type: "Agent", key }, { partitions: 2 }) === partition,
  )
const [STAYS = "", ALSO_STAYS = ""] = keysOf(0)
const [LEAVES = "", ALSO_LEAVES = ""] = keysOf(1)
const MOVED = { _tag: "Refused", reason: "Moved", detail: "2" }
const SPLIT: SplitCommand = { _tag: "Split", attempt: 1 }

/** Returns linked groups, of which `near` is held for its split into two partitions. */
function held(
  options: LinkedGroupsOptions = { near: Plain },
  before?: (near: Group, world: LinkedGroups) => void,
) {
  const world = new LinkedGroups({ ...options, limits: { deadlineMs: 30_000 } })
  const { near } = world
  world.advance(500)
  near.renewClient(undefined, "crqhmv-e")
  before?.(near, world)
  send(near, holdOf(near))
  return { world, near, primary: near.leader, backups: near.backups as [ReplicaId, ReplicaId] }
}

function holdOf({ name: group }: Group): SplitCommand {
  return { _tag: "Hold", attempt: { group, number: 1, from: 1, to: 2, tags: false, linked: [] } }
}

function send(group: Group, command: SplitCommand): void {
  group.put(encodeSplitCommand(command), OPERATOR_SOURCE)
  group.run()
}

function viewOf(group: Group, replica = group.leader): SplitView {
  return group.replica(replica).status.split?.() as SplitView // the mode can split
}

function phasesOf(group: Group): ReadonlyArray<string> {
  return group.names.map((replica) => viewOf(group, replica).state.phase._tag)
}

function prune(group: Group): void {
  for (let step = 0; step < 20; step++) send(group, { _tag: "Prune", attempt: 1, step })
}

function storedKeysOf(group: Group, replica: ReplicaId): ReadonlyArray<string> {
  const ids = [...group.node(replica).disk.checkpoints.rows().keys()]
  return ids.flatMap((id) => (id.includes("\0Agent\0") ? id.slice(id.lastIndexOf("\0") + 1) : [])).toSorted()
}

describe("a partition that has divided", () => {
  it("answers Moved for its child's actors, at the primary and at a backup", () => {
    const { world, near } = held({ near: Plain }, (group) => group.call("add", LEAVES))
    send(near, SPLIT)
    world.advance(200)
    expect(near.call("add", LEAVES).outcome).toEqual(MOVED)
    expect(near.call("get", ALSO_LEAVES).outcome).toEqual(MOVED)
    expect(value(near.call("add", STAYS))).toBe(1)
    world.advance(200)
    near.client.reads = { maxStalenessMs: 1000 }
    expect(near.call("get", LEAVES).outcome).toEqual(MOVED)
    expect(near.backups).toContain(near.seen.asked.at(-1))
  })

  it("repeats the result of a call from before the split", () => {
    const { world, near, primary } = held()
    near.call("add", LEAVES)
    near.network.mute = primary
    const call = near.call("add", LEAVES)
    send(near, SPLIT)
    near.network.mute = undefined
    world.advance(1000)
    expect(value(call)).toBe(2)
  })

  it("has a checkpoint of the split on every replica at once, which a restart loads", () => {
    const { world, near } = held()
    send(near, SPLIT)
    for (const replica of near.names) near.restart(replica)
    expect(phasesOf(near)).toEqual(["Divided", "Divided", "Divided"])
    world.advance(3000)
    expect(near.call("add", LEAVES).outcome).toEqual(MOVED)
  })

  it("keeps its child's actors and tombstones until it prunes them", () => {
    const { world, near } = held({ near: Plain }, (group) => {
      for (const key of [STAYS, LEAVES]) group.call("add", key)
      const args = sliceOf(encode({ args: [], key: "once" }))
      const call = new Call({ type: "Agent", member: "remove", key: ALSO_LEAVES, args, trace: undefined })
      group.client.step({ _tag: "Submit", calls: [call], nowMs: group.nowMs })
      group.run()
    })
    send(near, SPLIT)
    for (const node of near.nodes.values()) node.clockAheadMs = 1e10
    world.advance(200)
    near.tell(near.leader, { _tag: "Checkpoint", reason: "backup" })
    expect(storedKeysOf(near, near.leader)).toEqual([STAYS, LEAVES, ALSO_LEAVES].toSorted())
    prune(near)
    expect(near.names.map((replica) => storedKeysOf(near, replica))).toEqual([[STAYS], [STAYS], [STAYS]])
    expect(near.replica(near.leader).status.actors).toBe(1)
  })

  it("keeps its count in a backup that is restored", () => {
    const { near, primary } = held()
    send(near, SPLIT)
    const { header = new Uint8Array() } = near.node(primary).disk.checkpoints.newest ?? {}
    const log = new LogCursor({ logId: "new" }).position
    const target = { replica: primary, roster: near.membership.roster, definitions: new Map(), log }
    const seed = SYNCHRONOUS.restore?.seed(header, target)
    expect(seed?.keeps?.("split") ?? true).toBe(true)
    expect(decodeSnapshot(seed?.seal(bucketDigest(new Map())) ?? header)).toMatchObject({ hasSplit: true })
  })
})

describe("a division", () => {
  const options = { near: Plain, isAsync: true }

  it("waits for the commands on leaving actors, and the calls behind them get Moved", () => {
    const { near } = held(options)
    near.slow.add(LEAVES).add(STAYS)
    const [running, staying] = [near.call("add", LEAVES), near.call("add", STAYS)]
    send(near, SPLIT)
    const waiting = near.call("add", ALSO_LEAVES)
    expect(value(near.call("add", ALSO_STAYS))).toBe(1)
    expect(value(near.call("get", keysOf(1)[2] ?? ""))).toBe(0)
    expect([waiting.settled, ...phasesOf(near)]).toEqual([0, "Held", "Held", "Held"])
    near.lingering.shift()?.()
    near.run()
    expect([value(running), waiting.outcome, staying.settled]).toEqual([1, MOVED, 0])
  })

  it("interrupts a command after 10 s, and ignores its result", () => {
    const { world, near } = held(options)
    near.slow.add(LEAVES)
    const stuck = near.call("add", LEAVES)
    send(near, SPLIT)
    world.advance(9900)
    expect(stuck.settled).toBe(0)
    world.advance(200)
    expect(stuck.outcome).toMatchObject({ _tag: "Threw", code: "Interrupted" })
    near.finish()
    expect(near.call("get", LEAVES).outcome).toEqual(MOVED)
    expect(near.replica(near.leader).status.actors).toBe(0)
  })

  it("lets the waiting calls start if the attempt is cancelled", () => {
    const { near } = held(options)
    near.slow.add(LEAVES)
    near.call("add", LEAVES)
    send(near, SPLIT)
    const waiting = near.call("add", ALSO_LEAVES)
    send(near, { _tag: "Release", group: near.name, attempt: 1, partitions: 1, tags: false })
    expect(value(waiting)).toBe(1)
  })

  it("starts no handler while it waits, and leaves an interrupted one to the child", () => {
    const { world, near } = held({ isAsync: true })
    near.slow.add(LEAVES)
    near.do(STAYS, { send: [{ note: "stuck" }], to: LEAVES })
    send(near, SPLIT)
    near.do(STAYS, { send: [{ note: "late" }], to: ALSO_LEAVES })
    world.advance(10_100)
    expect(near.handled).toHaveLength(1)
    const child = childOf(near)
    child.world.advance(300)
    expect([child.near.texts(LEAVES), child.near.texts(ALSO_LEAVES)]).toEqual([["stuck"], ["late"]])
    expect(child.near.handled).toContain(near.handled[0])
  })
})

describe("a split record", () => {
  it.for([SEMI_SYNCHRONOUS, ASYNCHRONOUS])(
    "is unknown outside until every in-sync replica has it",
    (mode) => {
      const { near, backups } = held({ near: Plain, mode }, (group) => group.call("add", STAYS))
      near.node(backups[0]).disk.isStuck = true
      send(near, SPLIT)
      const calls = [near.call("add", LEAVES), near.call("get", LEAVES)]
      expect(calls.map(({ settled }) => settled)).toEqual([0, 0])
      expect(viewOf(near)).toMatchObject({ isCommitted: false, finalUpTo: 0 })
      near.node(backups[0]).disk.isStuck = false
      near.run()
      expect(calls.map(({ outcome }) => outcome)).toEqual([MOVED, MOVED])
      expect(near.names.filter((replica) => viewOf(near, replica).isCommitted)).toEqual([near.leader])
      expect(near.names.filter((replica) => viewOf(near, replica).finalUpTo === 0)).toEqual([])
    },
  )

  it("needs a majority of an asynchronous group, because an unclean election may choose any backup", () => {
    const { world, near, backups } = held({ near: Plain, mode: ASYNCHRONOUS })
    for (const backup of backups) near.network.cut.add(backup)
    send(near, SPLIT)
    world.advance(1000)
    expect([near.term()?.inSync.length, viewOf(near).finalUpTo]).toEqual([1, 0])
    expect(near.call("add", STAYS).error).toMatchObject({ _tag: "NotEnoughReplicas" })
    near.network.cut.delete(backups[0])
    world.advance(500)
    expect(viewOf(near).finalUpTo).toBeGreaterThan(0)
  })

  it("is not erased by an asynchronous successor that loses it before the log shows the commit", () => {
    const { world, near, primary, backups } = held({ near: Plain, mode: ASYNCHRONOUS })
    const [successor, other] = backups
    world.advance(1000)
    const staleDisk = near.node(successor).disk.copy()
    send(near, SPLIT)
    near.stop(primary)
    near.stop(other)
    // The log receives the successor's candidacies, but not its first renewal.
    for (near.log.late = []; near.primary !== successor; near.run()) {
      world.advance(100)
      for (const { bytes, source } of near.log.late.splice(0)) near.put(bytes, source)
    }
    near.stop(successor)
    near.node(successor).disk = staleDisk
    near.log.late = undefined
    for (const backup of backups) near.start(backup)
    world.advance(5000)
    expect(near.replica(successor).status.waits).toContain("its disk lacks writes")
    expect(near.term(other)?.offer?.position).toBeGreaterThan(
      near.term(successor)?.offer?.position ?? Infinity,
    )
  })

  it("is not begun by an asynchronous primary without that majority, which goes on serving", () => {
    const { world, near, backups } = held({ near: Plain, mode: ASYNCHRONOUS })
    for (const backup of backups) near.network.cut.add(backup)
    world.advance(1000)
    send(near, SPLIT)
    expect(value(near.call("add", LEAVES))).toBe(1)
  })

  it("is undone with its frozen rows if the next primary lacks it", () => {
    const { world, near, primary } = held({}, (group) =>
      group.do(LEAVES, { send: [{ note: "due" }], options: { after: "5 seconds" } }),
    )
    near.network.isLost = () => true
    send(near, SPLIT)
    expect(near.outboxOf(primary).timers.next).toBeUndefined()
    near.network.cut.add(primary)
    near.network.isLost = () => false
    world.advance(2000)
    near.network.cut.clear()
    world.advance(500)
    expect([...phasesOf(near), near.digests.size]).toEqual(["Held", "Held", "Held", 1])
    near.tell(near.leader, { _tag: "HandOver", to: primary })
    world.advance(3000)
    expect([near.leader, near.texts(LEAVES)]).toEqual([primary, ["due"]])
  })

  it("keeps a page of keys empty until it is committed", () => {
    const { near, backups } = held({ near: Plain }, (group) => group.call("add", STAYS))
    near.node(backups[0]).disk.isStuck = true
    send(near, SPLIT)
    const page = near.call(KEYS_METHOD.name, "*", "", 2)
    near.node(backups[0]).disk.isStuck = false
    near.run()
    expect(value(page)).toEqual({ keys: [], next: "0:" })
  })
})

describe("a held partition", () => {
  it("reports that it has drained only once the acknowledgement is committed", () => {
    const { world, near, backups } = held({}, (group, groups) => {
      groups.isLost = () => true
      group.do(STAYS, { send: [], far: true })
    })
    expect(viewOf(near)).toMatchObject({ isCommitted: true, isDrained: false })
    world.isLost = () => false
    near.node(backups[0]).disk.isStuck = true
    for (let i = 0; i < 100 && !viewOf(near).isDrained; i++) world.advance(50)
    expect(viewOf(near)).toMatchObject({ isCommitted: false, isDrained: true })
    world.advance(1000)
    expect(viewOf(near)).toMatchObject({ isCommitted: true, isDrained: true })
  })

  it("sends the held messages of its own actors when it divides, and its child sends the others", () => {
    const { world, near } = held({})
    for (const key of [STAYS, LEAVES]) near.do(key, { send: [{ note: key }], to: "f", far: true })
    expect(world.far.texts("f")).toEqual([])
    send(near, SPLIT)
    world.advance(200)
    expect(world.far.texts("f")).toEqual([STAYS])
    const child = childOf(near)
    child.world.advance(300)
    expect([...child.near.outboxOf().outbound.all()].map(({ last }) => last.number)).toEqual([1])
  })
})

describe("a child", () => {
  it.for([SYNCHRONOUS, SEMI_SYNCHRONOUS, ASYNCHRONOUS])("serves within 100 ms", (mode) => {
    const { near } = held({ near: Plain, mode }, (group) => group.call("add", LEAVES))
    send(near, SPLIT)
    const child = childOf(near, { near: Plain, mode })
    const calls = [child.near.call("add", LEAVES), child.near.call("add", STAYS)]
    child.world.advance(100)
    expect(calls.map(({ outcome }) => outcome)).toEqual([{ _tag: "Returned", value: 2 }, MOVED])
  })

  it("is durable only once a majority has stored it", () => {
    const { near } = held()
    send(near, SPLIT)
    const child = childOf(near, { near: Plain })
    const [first, ...others] = child.near.names as [ReplicaId, ReplicaId, ReplicaId]
    for (const other of others) child.near.stop(other)
    child.world.advance(1000)
    expect(viewOf(child.near, first)).toMatchObject({ isCommitted: true, isDurable: false })
    child.near.start(others[0])
    child.world.advance(300)
    expect(viewOf(child.near, first)).toMatchObject({ isDurable: true })
  })

  it("never elects a replica that has started without its state, even if the log looks whole", () => {
    const world = new LinkedGroups({ near: Plain, partition: Partition(1) })
    world.advance(3000)
    expect(world.near.primary).toBeUndefined()
  })

  it("starts from an index of its actors, without their rows", () => {
    const { near, primary } = held({ near: Plain }, (group) => group.call("add", LEAVES))
    send(near, SPLIT)
    const child = childOf(near, { near: Plain })
    const { index, loadedRows } = child.share
    const node = child.near.node(primary)
    const { status } = SYNCHRONOUS.replica({
      ...child.near.options(node),
      replica: primary,
      definitions: defineActors([Plain]),
      determinism: "guarded",
      restore: { header: node.disk.checkpoints.newest?.header ?? new Uint8Array(), rows: loadedRows, index },
    })
    expect([status.actors, [...(status.stored?.().types?.() ?? [])]]).toEqual([1, ["Agent"]])
    expect(status.stored?.().read("Agent", LEAVES)).toBeDefined()
    expect(status.stateDigest()).toBe(child.near.replica(primary).status.stateDigest())
  })
})

/** Derives partition 1 from the primary's checkpoint, and starts it on all replicas of new linked groups. */
function childOf(parent: Group, options: LinkedGroupsOptions = {}) {
  const { checkpoints } = parent.node(parent.leader).disk
  const division = new Division({ parent: Partition(0), from: 1, to: 2, tags: false })
  division.scan(checkpoints, checkpoints.newest?.seq ?? 0, Infinity)
  const [share] = division.handover === undefined ? [] : division.finish(division.handover)
  if (share === undefined) throw new Error("the parent has no checkpoint of its split")
  const written = division.takeWrites()[0]?.[1]
  const world = new LinkedGroups({ ...options, partition: share.partition })
  const { near } = world
  const cursor = new LogCursor({ logId: "log" })
  while (near.log.entries.length < 100) near.put(Buffer.of(0))
  for (const entry of near.log.entries) cursor.follow(entry)
  near.log.firstSeq = cursor.seq
  const target = { definitions: new Map(), log: cursor.position }
  const header = (options.mode ?? SYNCHRONOUS).restore?.inherit?.(share.handover, target).seal(share.root)
  const changes = { seq: cursor.seq, state: share.root, rows: new Map(written), buckets: share.buckets }
  for (const node of near.nodes.values()) {
    node.lose()
    node.disk.checkpoints.keep({ ...changes, header: header ?? new Uint8Array() })
    node.restart()
  }
  near.renewClient(undefined, "crqhmv-e")
  return { world, near, share }
}
