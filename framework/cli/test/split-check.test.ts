import { Readable } from "node:stream"
import { bucketOf, GroupName, initialRoster, ReplicaId } from "@lockstep/core"
import { encodeBucket, SPLIT_ROW_ID, type SplitState } from "@lockstep/replication"
import type { SnapshotRecord } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { encodeSplitState, NO_SPLITS } from "../../replication/src/split/state.ts"
import { checkUndivided } from "../src/backup/split-check.ts"

const attempt = { group: GroupName("shop"), number: 1, from: 2, to: 4, tags: false, linked: [] }
const handover = { position: 9, timeNs: 0n, roster: initialRoster([ReplicaId("a")]), header: Buffer.of() }
const open = (partitions: number): SplitState => ({ ...NO_SPLITS, partitions })
const held: SplitState = { ...NO_SPLITS, phase: { _tag: "Held", attempt } }
const divided: SplitState = {
  ...open(4),
  phase: {
    _tag: "Divided",
    attempt,
    handover: { ...handover, splitRow: Buffer.of(), outbox: undefined },
    prunedSteps: 0,
    nextBucket: 0,
  },
}

/** Checks the snapshots of partitions with these states. Undefined stands for one that no split has touched. */
function isAccepted(states: ReadonlyArray<SplitState | undefined>, mayBeHeld = false): Promise<boolean> {
  async function* snapshots(): AsyncGenerator<SnapshotRecord> {
    for (const [partition, state] of states.entries()) {
      yield { _tag: "Partition", partition, header: Buffer.of() }
      if (state === undefined) continue
      const bytes = encodeBucket(new Map([[SPLIT_ROW_ID, encodeSplitState(state)]]))
      yield { _tag: "Bucket", index: bucketOf(SPLIT_ROW_ID), bytes }
    }
  }
  const refusal = new Error("refused")
  const checked = checkUndivided(snapshots(), {
    partitions: states.length,
    mayBeHeld,
    failure: () => refusal,
  })
  return Readable.from(checked)
    .toArray()
    .then(
      () => true,
      (cause: unknown) => (cause === refusal ? false : Promise.reject(cause)),
    )
}

it.for([
  ["has never split", [undefined, undefined], true],
  ["has finished its split", [open(2), open(2)], true],
  ["is held", [undefined, held], false],
  ["has divided", [divided, divided, open(4), open(4)], false],
  ["has split since its count was read", [undefined, open(4)], false],
  ["has one snapshot from before its split", [undefined, open(2)], false],
] as const)("a backup checks a group that %s", async ([, states, expected]) => {
  expect(await isAccepted(states)).toBe(expected)
})

it("a rebuild accepts a group that is only held", async () => {
  expect(await isAccepted([held, held], true)).toBe(true)
})
