import { GroupName, Partition } from "@lockstep/core"
import { type Codec, struct, text, varint } from "@lockstep/core/codec"

/** One end of a channel. */
export interface PartitionAddress {
  readonly group: GroupName
  readonly partition: Partition
}

/** Returns `<group>/<partition>`, which names the address in row keys and in messages to operators. */
export function formatAddress({ group, partition }: PartitionAddress): string {
  return `${group}/${partition}`
}

export const groupCodec: Codec<GroupName> = { ...text, read: (from) => from.name(GroupName) }

const partitionCodec: Codec<Partition> = { ...varint, read: (from) => Partition(from.varint()) }

export const addressCodec: Codec<PartitionAddress> = struct({
  group: groupCodec,
  partition: partitionCodec,
})
