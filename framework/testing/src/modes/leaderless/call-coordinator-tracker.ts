import { decodeEnvelope, digest, type ReplicaId } from "@lockstep/core"
import { decode, LeaderlessRequest } from "@lockstep/replication/leaderless"
import type { CallRecord } from "../../cluster/caller.ts"
import type { World } from "../../simulator/world.ts"

type Session = readonly [replica: ReplicaId, name: string]

/**
 * Tracks, for each call, the replicas that can determine its outcome, and whether those replicas are still
 * running. They are the coordinator, which executes the call, and the call's witnesses.
 */
export class CallCoordinatorTracker {
  /**
   * Ids of the calls whose outcome cannot be determined, because the coordinating replica became unavailable.
   * If the call had witnesses (other replicas that can confirm the outcome), at least one witness became
   * unavailable too.
   */
  readonly stranded = new Set<string>()
  readonly #world: World
  readonly #requests: Array<readonly [ReplicaId, Uint8Array]> = []
  /**
   * For each replica, the prefix of all session names created since its last start. A session with another
   * prefix ended when the replica restarted.
   */
  readonly #sessionPrefixes = new Map<ReplicaId, string>()

  constructor(world: World) {
    this.#world = world
  }

  onReplicaStart(replica: ReplicaId, incarnation: string): void {
    this.#sessionPrefixes.set(replica, digest(incarnation).slice(0, 8))
  }

  onRequest(replica: ReplicaId, bytes: Uint8Array): void {
    this.#requests.push([replica, bytes])
  }

  /**
   * Classifies a call that ended with an unknown outcome. Returns `"hopeless"` if no retry can determine the
   * outcome, because the replicas that could know it have restarted or been retired. Otherwise returns
   * `"open"`. While faults are still being injected, always returns `"open"`, so that callers keep retrying.
   */
  classifyUndecided({ id, caller }: CallRecord): "hopeless" | "open" {
    for (const [coordinator, bytes] of this.#requests.toReversed()) {
      const request = decode(LeaderlessRequest, bytes)
      if (request._tag !== "Execute") continue
      const { envelope, session, witnesses } = request
      const batch = decodeEnvelope(envelope)
      if (batch._tag !== "Batch" || !batch.traces.includes(id)) continue
      const lostBoth = (isLost: (session: Session) => boolean): boolean =>
        isLost([coordinator, session]) && (witnesses.length === 0 || witnesses.some(isLost))
      if (lostBoth((at) => this.#hasEnded(at) || this.#isOutOfService(at, caller))) this.stranded.add(id)
      return this.#world.healedAtMs > 0 && lostBoth(this.#hasEnded) ? "hopeless" : "open"
    }
    return "open"
  }

  #isOutOfService([name]: Session, caller: string): boolean {
    const { replicas, disks, network } = this.#world
    const [client = ""] = caller.split(".")
    const index = replicas.findIndex(({ replica }) => replica === name)
    const isCut = network.isCut(client, name) || network.isCut(name, client)
    return isCut || replicas[index]?.isUp !== true || disks[index]?.isFull === true
  }

  readonly #hasEnded = ([name, session]: Session): boolean =>
    !session.startsWith(this.#sessionPrefixes.get(name) ?? "") ||
    this.#world.replicas.some(({ replica, isRetired }) => replica === name && isRetired)
}
