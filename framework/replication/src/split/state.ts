import { type GroupName, Partition } from "@lockstep/core"
import {
  type CodecValue,
  copiedBytes,
  decode,
  encode,
  list,
  optional,
  optionalVarint,
  pair,
  rosterWithoutPreviousCodec,
  struct,
  uint64,
  union,
  varint,
  versionedStruct,
} from "@lockstep/core/codec"
import { groupCodec } from "../outbox/address.ts"
import { outboxHandoverCodec } from "../outbox/handover.ts"
import { WireFormatByte } from "../wire/formats.ts"
import { attemptCodec } from "./entry.ts"

/** The id of the checkpoint row that holds a {@link SplitState}. A partition that no attempt has reached has none. */
export const SPLIT_ROW_ID = "split"

const handoverCodec = struct({
  /** The position of the entry or record that has divided the partition. */
  position: varint,
  timeNs: uint64,
  roster: rosterWithoutPreviousCodec,
  /** The children's row {@link SPLIT_ROW_ID}. */
  splitRow: copiedBytes,
  /** The mode's own fields for the header of a child's first checkpoint. */
  header: copiedBytes,
  outbox: optional(outboxHandoverCodec),
})

/** The state that a partition's children start with, besides the rows of their actors. It never changes. */
export type Handover = CodecValue<typeof handoverCodec>

const phaseCodec = union(WireFormatByte.SplitPhase, {
  Open: {},
  Held: { attempt: attemptCodec },
  /**
   * The partition refuses its children's actors, but keeps their rows unchanged. Every checkpoint of this phase thus
   * yields the same children, until the first step of pruning.
   */
  Divided: { attempt: attemptCodec, handover: handoverCodec, prunedSteps: varint, nextBucket: varint },
})

const stateCodec = versionedStruct(WireFormatByte.SplitState, "split", {
  /** The group's number of partitions, once it has split. */
  partitions: optionalVarint,
  /** The number of each group's last attempt that has reached the partition, sorted by group. */
  attempts: list(pair(groupCodec, varint)),
  /** The own group's last attempt that has ended here. In a cancelled one, `to` equals `from`. */
  decision: optional(attemptCodec),
  phase: phaseCodec,
})

/** A partition's replicated state of splits. */
export type SplitState = CodecValue<typeof stateCodec>
export type SplitPhase = SplitState["phase"]

export const NO_SPLITS: SplitState = {
  partitions: undefined,
  attempts: [],
  decision: undefined,
  phase: { _tag: "Open" },
}

export function encodeSplitState(state: SplitState): Buffer {
  return encode(stateCodec, state)
}

/** Throws Malformed. */
export function decodeSplitState(row: Uint8Array): SplitState {
  return decode(stateCodec, row)
}

export function lastAttemptOf({ attempts }: Pick<SplitState, "attempts">, group: GroupName): number {
  return attempts.find(([one]) => one === group)?.[1] ?? 0
}

/** Returns the partitions that take actors from `parent`. If `hash % from` is p, `hash % to` is p or one of these. */
export function childrenOf(
  parent: number,
  { from, to }: { readonly from: number; readonly to: number },
): ReadonlyArray<Partition> {
  return Array.from({ length: to / from - 1 }, (_, index) => Partition(parent + (index + 1) * from))
}

/** Returns the position of the first entry of a child's log. It exceeds its parent's, so `context.seq` keeps growing. */
export function firstPositionOf(child: Partition): number {
  return child * 2 ** 40
}
