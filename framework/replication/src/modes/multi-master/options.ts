import type { UncomparedDiskOptions } from "../../protocol/journal.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"

export interface MultiMasterReplicaOptions extends ReplicaOptions, UncomparedDiskOptions {
  /** Maximum number of out-of-order records buffered per writer. The simulator lowers it. */
  readonly bufferedRecordsMax?: number
}
