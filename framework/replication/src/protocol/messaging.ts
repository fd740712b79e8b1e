import type { GroupName, ReplicaId, Roster } from "@lockstep/core"
import type { PartitionAddress } from "../outbox/address.ts"
import type { EffectInput, EffectOutput } from "./effects.ts"

// Inputs and outputs for replicas whose classes have `messaging: true`.

export type ChannelInput =
  /** A packet from a replica of another partition. The I/O layer has checked its signature, if it needs one. */
  | {
      readonly _tag: "Channel"
      readonly from: PartitionAddress
      readonly replica: ReplicaId
      readonly bytes: Uint8Array
    }
  /** The result of `LookUpRosters`: the roster of each of the group's partitions. */
  | { readonly _tag: "PeerRosters"; readonly group: GroupName; readonly rosters: ReadonlyArray<Roster> }

export type MessagingInput =
  | ChannelInput
  | EffectInput
  /** The replica is stopping, and runs no further effects. */
  | { readonly _tag: "EffectsClosed" }
  /** The time that a `Wake` output has asked for has come. It may also arrive at any other time. */
  | { readonly _tag: "Wake" }

export type ChannelOutput =
  /** Send a packet to all replicas of another partition. It may be lost. */
  | { readonly _tag: "Publish"; readonly to: PartitionAddress; readonly bytes: Uint8Array }
  /** Read a group's rosters from its streams' metadata, and report `PeerRosters`. A failure needs no report. */
  | { readonly _tag: "LookUpRosters"; readonly group: GroupName }

export type MessagingOutput =
  | ChannelOutput
  | EffectOutput
  /** Send a `Wake` input after this delay, which is shorter than two ticks. Replaces an earlier request. */
  | { readonly _tag: "Wake"; readonly afterMs: number }
