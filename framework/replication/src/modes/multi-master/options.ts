import type { ReplicaOptions } from "../../protocol/mode.ts"

export interface MultiMasterReplicaOptions extends ReplicaOptions {
  /** Maximum number of out-of-order records buffered per writer. The simulator lowers it. */
  readonly bufferedRecordsMax?: number
}
