import type { ReplicaProcess } from "lockstep/replica"
import type { Incarnation } from "./trace-checker.ts"

/**
 * Records when replicas were started and killed. A killed replica loses the spans that it had not exported.
 */
export class Incarnations {
  readonly of: ReadonlyMap<string, Array<Incarnation>>

  /** Call this just before the replicas' first start. */
  constructor(replicas: ReadonlyArray<string>) {
    this.of = new Map(replicas.map((replica) => [replica, [{ atMs: Date.now(), killedMs: undefined }]]))
  }

  async begin(replica: ReplicaProcess): Promise<void> {
    this.of.get(replica.replica)?.push({ atMs: Date.now(), killedMs: undefined })
    await replica.start()
  }

  async kill(replica: ReplicaProcess): Promise<void> {
    await replica.kill()
    const incarnation = this.of.get(replica.replica)?.at(-1)
    // Recorded after the exit: on a busy machine the process outlives the signal for a while.
    if (incarnation !== undefined) incarnation.killedMs = Date.now()
  }
}
