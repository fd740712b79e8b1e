import { actorRowId, classVersionsOf, Command, defineActors, OUTBOX_CLASS, Replicated } from "@lockstep/actor"
import { digest, GroupName, initialRoster, Partition, ReplicaId, StateTree } from "@lockstep/core"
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

/** Returns the position of a child that one build has derived, and that another starts before any build is active. */
function positionAfterRestart(
  derived: ReadonlyArray<typeof Idle>,
  started: ReadonlyArray<typeof Idle>,
): number {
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
  const log = { ...new LogCursor({ logId: "log" }).position, seq: firstPositionOf(partition) }
  const seed = mode.restore?.inherit?.(handover, { log, definitions: defineActors(derived) })
  const [definitions, code] = [defineActors(started), digest("code")]
  const classes = new Map(
    Array.from(classVersionsOf(definitions), ([type, version]) => [type, { version, fields: [] }]),
  )
  const options: StateMachineReplicaOptions = {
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
  return mode.replica(options).status.applied
}

it("starts a child from its first checkpoint with a build that adds a class, but not with one that lacks a class", () => {
  expect(positionAfterRestart([Kept], [Kept, Added])).toBe(firstPositionOf(partition))
  expect(positionAfterRestart([Kept, Added], [Kept])).toBe(0)
})
