import type { ReplicaProcess } from "lockstep/replica"
import type { Started } from "./trace-checker.ts"

/**
 * Records when replicas were started and killed. A killed replica loses the spans that it had not exported.
 */
export class Lives {
  readonly of: ReadonlyMap<string, Array<Started>>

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
    const life = this.of.get(replica.replica)?.at(-1)
    // Recorded after the exit: on a busy machine the process outlives the signal for a while.
    if (life !== undefined) life.killedMs = Date.now()
  }
}
