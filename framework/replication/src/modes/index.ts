import type { LeaderlessReplicaOptions } from "./leaderless/options.ts"
import type { MultiMasterReplicaOptions } from "./multi-master/options.ts"
import type { StateMachineReplicaOptions } from "./state-machine/options.ts"
import { type ReplicaOptions } from "../protocol/mode.ts"

/** The options that a mode adds to those of all modes. A shell passes them only to a mode with the right traits. */
export type OwnOptions<Options extends ReplicaOptions> = Omit<Options, keyof ReplicaOptions>

/** The options that a mode's part of the simulator may choose from. */
export type AnyReplicaOptions = StateMachineReplicaOptions &
  MultiMasterReplicaOptions &
  LeaderlessReplicaOptions
