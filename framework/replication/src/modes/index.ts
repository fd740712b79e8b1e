import type { LeaderlessReplicaOptions } from "./leaderless/options.ts"
import type { MultiMasterReplicaOptions } from "./multi-master/options.ts"
import type { StateMachineReplicaOptions } from "./state-machine/options.ts"

/**
 * The combined replica options of all replication modes. The code that hosts a replica passes this one object
 * to any mode, and each mode ignores the options meant for other modes.
 */
export type AnyReplicaOptions = StateMachineReplicaOptions &
  MultiMasterReplicaOptions &
  LeaderlessReplicaOptions
