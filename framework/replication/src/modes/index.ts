import type { LeaderlessReplicaOptions } from "./leaderless/options.ts"
import type { MultiMasterReplicaOptions } from "./multi-master/options.ts"
import type { StateMachineReplicaOptions } from "./state-machine/options.ts"

/** The options that a shell passes to a replica of any mode. Each mode ignores those of the others. */
export type AnyReplicaOptions = StateMachineReplicaOptions &
  MultiMasterReplicaOptions &
  LeaderlessReplicaOptions
