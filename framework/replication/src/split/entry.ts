import { defineEntries, entryKind, operatorSource } from "@lockstep/core"
import { type CodecValue, list, struct, union, varint, flag } from "@lockstep/core/codec"
import { groupCodec } from "../outbox/address.ts"
import { WireFormatByte } from "../wire/formats.ts"

/** One attempt to split a group from `from` partitions into `to`. The group's attempts have growing numbers. */
export const attemptCodec = struct({
  group: groupCodec,
  number: varint,
  from: varint,
  to: varint,
  /** A group with one partition may have turned tags on since its replicas started. */
  tags: flag,
  /** The linked groups that it holds. */
  linked: list(groupCodec),
})

export type SplitAttempt = CodecValue<typeof attemptCodec>

const commandCodec = union(WireFormatByte.SplitCommand, {
  /** Stops the messages between partitions that go to or come from the attempt's group. */
  Hold: { attempt: attemptCodec },
  /** Divides a partition that its own group's attempt holds, if its channels are empty. */
  Split: { attempt: varint },
  /** Ends a hold without dividing. `partitions` and `tags` are the group's after the attempt. */
  Release: { group: groupCodec, attempt: varint, partitions: varint, tags: flag },
  /** Deletes some of the rows that a partition has given to its children. `step` counts from 0. */
  Prune: { attempt: varint, step: varint },
})

/** An operator's part in a split. Each command takes effect at most once, however late or often it arrives. */
export type SplitCommand = CodecValue<typeof commandCodec>

export const SPLIT_ENTRY = entryKind({
  kind: 18,
  writer: operatorSource,
  body: struct({ command: commandCodec }),
})

const ENTRIES = defineEntries({ Split: SPLIT_ENTRY })

export function encodeSplitCommand(command: SplitCommand): Buffer {
  return ENTRIES.encode("Split", { command })
}
