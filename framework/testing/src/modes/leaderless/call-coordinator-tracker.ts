import { decodeEnvelope, digest, type ReplicaId } from "@lockstep/core"
import { decode, LeaderlessRequest } from "@lockstep/replication/leaderless"
import type { CallRecord } from "../../cluster/caller.ts"
import type { World } from "../../simulator/world.ts"

type Session = readonly [replica: ReplicaId, name: string]

/**
 * Tracks whether any replica can still tell a caller if its call took effect. Two kinds of replica can know
 * that. The coordinator is the replica that executes the call. The witnesses are other replicas, named in the
 * request, that can confirm the outcome when the coordinator is unavailable.
 */
export class CallCoordinatorTracker {
  /**
   * Ids of the calls whose outcome no available replica can determine. A call is added if its coordinator
   * (the replica that executes the call) has become unavailable. If the request named other replicas that can
   * confirm the outcome, at least one of those replicas must also be unavailable.
   */
  readonly stranded = new Set<string>()
  readonly #world: World
  readonly #requests: Array<readonly [ReplicaId, Uint8Array]> = []
  /**
   * For each replica, the prefix of the names of all client sessions that the replica has created since its
   * last start. A session name with a different prefix belongs to a session that ended when the replica
   * restarted.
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
   * Decides whether a caller should keep retrying a call whose outcome is unknown. Returns `"open"` to keep
   * retrying, or `"hopeless"` to give up.
   *
   * While the simulator is still injecting faults, the result is always `"open"`. After that, a call is
   * `"hopeless"` if the replicas that could know its outcome have restarted or have been stopped permanently.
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
