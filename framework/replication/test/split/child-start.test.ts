import { actorRowId, classVersionsOf, Command, defineActors, OUTBOX_CLASS, Replicated } from "@lockstep/actor"
import {
  ClientId,
  CORE_ENTRIES,
  decodeVote,
  decodeVoteStatement,
  digest,
  GroupName,
  initialRoster,
  Partition,
  ReplicaId,
  StateTree,
} from "@lockstep/core"
import { expect, it } from "vitest"
import {
  firstPositionOf,
  LogCursor,
  SPLIT_ROW_ID,
  stateMachine,
  type StateMachineReplicaOptions,
} from "../../src/index.ts"
import { inheritedHeaderOf } from "../../src/modes/state-machine/restore.ts"
import { encodeSplitState, NO_SPLITS } from "../../src/split/state.ts"
import { at } from "../harness/now.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

class Idle {
  @Command()
  idle(): void {}
}

@Replicated({ name: "Kept", version: 1, mode, messaging: true })
class Kept extends Idle {}

@Replicated({ name: "Added", version: 1, mode })
class Added extends Idle {}

const [replica, partition] = [ReplicaId("a"), Partition(1)]
const roster = initialRoster([replica, ReplicaId("b"), ReplicaId("c")])
const firstEntry = {
  seq: firstPositionOf(partition),
  timeNs: 1n,
  source: "operator",
  payload: new Uint8Array(),
}

/** Returns the options of a child that one build has derived, and that another starts before any build is active. */
function childOptions(
  derived: ReadonlyArray<typeof Idle>,
  started: ReadonlyArray<typeof Idle>,
): StateMachineReplicaOptions {
  const splitRow = encodeSplitState({ ...NO_SPLITS, partitions: 2 })
  const counterRow = Buffer.of(OUTBOX_CLASS.version, 5)
  const rows = new Map([
    [SPLIT_ROW_ID, splitRow],
    [actorRowId(OUTBOX_CLASS.type, "k"), counterRow],
  ])
  const tree = new StateTree()
  for (const [id, bytes] of rows) tree.set(id, bytes)
  const handover = {
    position: 9,
    timeNs: 0n,
    roster,
    splitRow,
    header: inheritedHeaderOf(undefined),
    outbox: undefined,
  }
  const cursor = new LogCursor({ logId: "log" })
  cursor.restore({ ...cursor.position, seq: firstEntry.seq - 1 })
  cursor.follow(firstEntry)
  const log = cursor.position
  const seed = mode.restore?.inherit?.(handover, { log, definitions: defineActors(derived) })
  const [definitions, code] = [defineActors(started), digest("code")]
  const classes = new Map(
    Array.from(classVersionsOf(definitions), ([type, version]) => [type, { version, fields: [] }]),
  )
  return {
    group: GroupName("shop"),
    partition,
    logId: "log",
    roster,
    replica,
    definitions,
    determinism: "guarded",
    build: { digest: code, code, classes, parts: new Map() },
    checkpointEveryBatches: 10,
    shelf: { read: (id) => rows.get(id), rows: () => rows },
    restore: { header: seed?.seal(tree.root()) ?? new Uint8Array(), rows },
  }
}

it("starts a child from its first checkpoint with a build that adds a class, but not with one that lacks a class", () => {
  expect(mode.replica(childOptions([Kept], [Kept, Added])).status.applied).toBe(firstPositionOf(partition))
  expect(mode.replica(childOptions([Kept, Added], [Kept])).status.applied).toBe(0)
})

it("votes on the last session opening of each client that has reached the child's log before its replicas", () => {
  const { build: _, ...options } = childOptions([Kept], [Kept])
  const [child, firstSeq] = [mode.replica(options), firstEntry.seq]
  const entries = ["early", "other", "early"].map((name, number) => {
    const payload = CORE_ENTRIES.encode("Opening", { client: ClientId(name), number })
    return { seq: firstSeq + 1 + number, timeNs: 0n, source: `client.${name}`, payload }
  })
  child.step({ _tag: "Attached", logId: "log", firstSeq, lastSeq: firstSeq + entries.length }, at(0))
  const votes = child
    .step({ _tag: "Entries", entries: [firstEntry, ...entries] }, at(0))
    .flatMap((output) =>
      output._tag === "Send"
        ? `${output.to} ${decodeVoteStatement(decodeVote(output.bytes).statement).number}`
        : [],
    )
  expect(votes).toEqual(["early 2", "other 1"])
})
