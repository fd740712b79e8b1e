import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import type { TcpRelay } from "lockstep/develop"
import { ReplicaProcess } from "lockstep/replica"

export const NAMES = ["r0", "r1", "r2", "r3", "r4"]

/** Counters from a replica's status. */
export interface Counts {
  readonly sessions: number
  /** Hints that the replica holds for owners that missed a write. */
  readonly hints: number
  /** Hints that the replica has delivered. */
  readonly delivered: number
  /** Stale copies that the replica has fixed by read repair or anti-entropy. */
  readonly repaired: number
}

/** One replica process, with its own data folder and its own relay to the nats-server. */
export class Machine implements AsyncDisposable {
  readonly relay: TcpRelay
  readonly process: ReplicaProcess
  readonly #folder = mkdtempSync(join(tmpdir(), "lockstep-sessions-"))

  constructor(replica: string, relay: TcpRelay) {
    this.relay = relay
    this.process = new ReplicaProcess({
      servers: relay.url,
      replica,
      createReplicas: NAMES.join(),
      module: fileURLToPath(new URL("./session.js", import.meta.url)),
      dataDir: this.#folder,
    })
  }

  /** Returns the replica's counters, or undefined while it is down. */
  async counts(): Promise<Counts | undefined> {
    const [status] = this.process.running ? await this.process.status() : []
    if (status?.quorums === undefined) return undefined
    const { hints, repaired } = status.quorums
    return {
      sessions: status.actors,
      hints,
      delivered: repaired.hint,
      repaired: repaired.read + repaired["anti-entropy"],
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.process.kill()
    await this.relay[Symbol.asyncDispose]()
    rmSync(this.#folder, { recursive: true, force: true })
  }
}
