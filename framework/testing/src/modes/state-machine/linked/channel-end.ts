import type { Roster } from "@lockstep/core"
import {
  type ChannelPosition,
  formatAddress,
  type MessagingView,
  type PartitionAddress,
} from "@lockstep/replication"
import type { World } from "../../../simulator/world.ts"
import type { PartitionScenario } from "./scenario.ts"

/** A simulated partition, as the other partitions, the liars and the checkers see it. */
export interface ChannelEnd {
  readonly world: World<PartitionScenario>
  readonly address: PartitionAddress
  /** The rosters of other groups that the partition's replicas have last been told, by replica and group. */
  readonly believedRosters: Map<string, ReadonlyArray<Roster>>
  /** Returns the outbox of the most advanced replica whose state is right. Undefined if none is running. */
  view(): PartitionView | undefined
}

/** An outbox, with the last log position that its replica has read. */
export type PartitionView = MessagingView & { readonly applied: number }

/** Both ends of a channel at one moment. */
export interface ChannelState {
  readonly sender: ChannelEnd
  readonly receiver: ChannelEnd
  readonly trimmed: ChannelPosition
  readonly last: ChannelPosition
  readonly cursor: ChannelPosition
  /** Returns a batch that the sender keeps. */
  batch(number: number): ReturnType<MessagingView["outbox"]["outbound"]["batch"]>
}

/** Returns undefined if the sender has sent nothing, or if one of the ends is down. */
export function channelBetween(sender: ChannelEnd, receiver: ChannelEnd): ChannelState | undefined {
  const outbound = sender.view()?.outbox.outbound
  const channel = outbound?.get(receiver.address)
  const cursor = channel && receiver.view()?.outbox.inbound.cursorOf(sender.address)
  if (channel === undefined || cursor === undefined) return undefined
  return {
    ...channel,
    sender,
    receiver,
    cursor,
    batch: (number) => outbound?.batch(receiver.address, number),
  }
}

export function channelsAmong(ends: ReadonlyArray<ChannelEnd>): ReadonlyArray<ChannelState> {
  return ends.flatMap((sender) => ends.flatMap((receiver) => channelBetween(sender, receiver) ?? []))
}

export function channelNameOf(from: PartitionAddress, to: PartitionAddress): string {
  return `${formatAddress(from)} → ${formatAddress(to)}`
}
