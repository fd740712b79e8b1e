import type { MessagingLimits } from "@lockstep/replication"
import type { PartitionPlace } from "../../../scenario/scenario.ts"
import type { StateMachineScenario } from "../scenario.ts"

/** Two linked groups. The scenario's own fields describe the bank, and `neighbours` the shop's partitions. */
export interface LinkedScenario extends PartitionScenario {
  readonly neighbours: ReadonlyArray<PartitionScenario>
  /** The limits with which every partition starts. */
  readonly limits: MessagingLimits
  readonly incidents: ReadonlyArray<Incident>
}

/** The faults of one partition. */
export interface PartitionScenario extends StateMachineScenario {
  readonly place: PartitionPlace
  /** The lies that all of the partition's `liars` tell about channels. */
  readonly channelLies: ReadonlyArray<ChannelLie>
  /** If true, the liars become correct when the faults end, and as many correct voters fail for good. */
  readonly liarsReform: boolean
}

/** A fault between partitions, or an operator's action. `target` is the index of a partition. */
export type Incident = { readonly atMs: number; readonly target: number } & (
  | { readonly kind: "limits"; readonly limits: MessagingLimits }
  | { readonly kind: "pause"; readonly durationMs: number }
  | { readonly kind: "retry" | "drop" }
  /** No packet from another partition reaches the target. */
  | { readonly kind: "unreachable"; readonly durationMs: number }
  /** The target alone returns to a backup. A careless operator first resets to the oldest kept batch. */
  | { readonly kind: "restore"; readonly backupAtMs: number; readonly isCareless: boolean }
)

export const CHANNEL_LIES = [
  /** Publishes a forged next batch. Colluding liars forge the same one. */
  "forged-copy",
  /** Publishes a different forged batch to each receiving replica. */
  "equivocated-copy",
  "replayed-copy",
  "far-ahead-copy",
  /** Claims to have received the sender's last batch. */
  "early-cursor",
  /** Claims a cursor with a false hash, or one that is far ahead. */
  "forged-cursor",
  "garbage-packet",
  /** Appends a forged next batch to the own log. */
  "forged-inbound",
  /** Appends a genuine batch: one that has executed, or one that is not due, also during a pause. */
  "untimely-inbound",
  "far-ahead-inbound",
  /** Appends an `Ack` for the last batch, or for one that does not exist. */
  "early-ack",
  "false-tick",
  /** Appends an entry that only an operator may write. */
  "false-change",
  /** Sends subscribers altered events, or claims that their events have been trimmed. */
  "forged-events",
  /** Withholds the packets, events and messaging entries that its protocol produces. */
  "silence",
] as const

export type ChannelLie = (typeof CHANNEL_LIES)[number]

/** Returns the scenario of each partition. Shrinking changes the duration and the network of the first only. */
export function partitionScenariosOf(scenario: LinkedScenario): ReadonlyArray<PartitionScenario> {
  const { durationMs, network } = scenario
  const isInTime = ({ atMs }: { readonly atMs: number }): boolean => atMs < durationMs
  const neighbours = scenario.neighbours.map((own) => {
    const [events, changes] = [own.events.filter(isInTime), own.changes.filter(isInTime)]
    return { ...own, durationMs, network, events, changes }
  })
  return [scenario, ...neighbours]
}

export function hasRestore({ incidents }: LinkedScenario): boolean {
  return incidents.some(({ kind }) => kind === "restore")
}
