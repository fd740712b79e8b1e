import type { ReplicaId, Roster } from "@lockstep/core"
import type { ReplicaRole } from "../../protocol/status.ts"
import type { MultiMasterReplicaOptions } from "./options.ts"
import type { ReplicaStore } from "./store.ts"
import { type PeerTracker, PEER_TIMEOUT_MS } from "./peer-tracker.ts"

/**
 * Maximum time that a replica with an intact disk waits at startup for peers that have not yet sent a
 * message. `CATCH_UP_MS` likewise limits the wait for missing records. Both limits affect only how fresh the
 * replica's data is, not safety.
 */
const SILENT_PEERS_WAIT_MS = 250
const CATCH_UP_MS = 30_000

/**
 * Decides whether a replica may serve clients. A replica that has lost its disk, or has just joined the
 * group, must recover first. Recovery has two steps and no timeout. First, every other voter notices the
 * replica's new process and reports which records that voter has. Then the replica fetches and persists all
 * the reported records.
 */
export class ReplicaReadinessTracker {
  /** The error message while journal writes are failing. */
  journalError: string | undefined
  /** Time at which shutdown was requested. */
  leavingSinceMs: number | undefined
  readonly #options: MultiMasterReplicaOptions
  readonly #peers: PeerTracker
  readonly #store: ReplicaStore
  #role: ReplicaRole = "unlisted"
  #isRecovered: boolean
  #needsIntactPeer: boolean
  #isDiskUncompared: boolean
  #hasCaughtUp: boolean
  #startedAtMs: number | undefined

  constructor(options: MultiMasterReplicaOptions, peers: PeerTracker, store: ReplicaStore) {
    const { disk = "intact", roster } = options
    this.#options = options
    this.#peers = peers
    this.#store = store
    this.#isRecovered = disk === "intact" || (disk === "first-start" && roster.epoch === 1)
    this.#needsIntactPeer = options.diskLoss !== undefined
    this.#isDiskUncompared = options.isDiskUncompared === true
    this.#hasCaughtUp = peers.members.length === 0
    this.updateRoster(roster)
  }

  get role(): ReplicaRole {
    return this.#role
  }

  /** While this is true, the replica confirms no peer's process, so that no peer recovers from its disk. */
  get isDiskDoubtful(): boolean {
    return this.#needsIntactPeer || this.#isDiskUncompared
  }

  get isRecovered(): boolean {
    return this.#isRecovered
  }

  /**
   * Whether this replica has caught up with its peers and can write its journal. A voter (a full member of
   * the group) must also have finished recovery, and may then serve clients. A non-voter that is ready may be
   * promoted to voter.
   */
  get isReady(): boolean {
    return (
      this.#hasCaughtUp && this.journalError === undefined && (this.#isRecovered || this.#role !== "voter")
    )
  }

  /** Whether clients should use another replica instead of waiting for this one. */
  get isUnavailable(): boolean {
    return !this.#isRecovered || this.journalError !== undefined || this.leavingSinceMs !== undefined
  }

  /**
   * A message for operators that explains why the replica is not ready: journal writes are failing, or
   * recovery is waiting for peers. Undefined in all other cases.
   */
  get waitReason(): string | undefined {
    if (this.journalError !== undefined) return `The replica cannot write its journal: ${this.journalError}.`
    if (this.#isRecovered || this.#role !== "voter") return undefined
    const awaited = this.#awaited()
    if (awaited.length === 0) return undefined
    return `The replica's disk may be missing acknowledged writes. The replica is waiting to recover those writes from ${awaited.join(", ")}.`
  }

  updateRoster({ voters, standbys }: Roster): void {
    const { replica } = this.#options
    this.#role = voters.includes(replica) ? "voter" : standbys.includes(replica) ? "standby" : "unlisted"
    if (this.#role !== "voter") this.#isRecovered = false
  }

  /** Takes the log's late verdict on the disk. An outdated replica stops serving until it has recovered. */
  diskCompared({ isOutdated }: { readonly isOutdated: boolean }): void {
    this.#isDiskUncompared = false
    if (!isOutdated) return
    this.#needsIntactPeer = true
    this.#isRecovered = false
  }

  update(nowMs: number): void {
    const waitedMs = nowMs - (this.#startedAtMs ??= nowMs)
    this.#needsIntactPeer &&= !this.#hasIntactPeers()
    if (!this.#isRecovered && this.#role === "voter") {
      if (this.#needsIntactPeer) return
      const skipsSilent = this.#options.acceptsDataLoss === true && waitedMs >= PEER_TIMEOUT_MS
      this.#isRecovered = this.#awaited().every(
        (peer) => skipsSilent && !this.#peers.isReachable(peer, nowMs),
      )
      this.#hasCaughtUp ||= this.#isRecovered
    } else this.#hasCaughtUp ||= this.#isCaughtUp(nowMs, waitedMs)
  }

  #hasIntactPeers(): boolean {
    const { voters } = this.#peers
    return voters.length > 0 && voters.every((voter) => this.#peers.baselineOf(voter) !== undefined)
  }

  #isCaughtUp(nowMs: number, waitedMs: number): boolean {
    const peers = this.#peers
    const hasReported = (peer: ReplicaId): boolean =>
      peers.seenBy(peer) !== undefined && peers.isReachable(peer, nowMs)
    const isUpToDate =
      (waitedMs >= SILENT_PEERS_WAIT_MS || peers.members.every(hasReported)) &&
      !peers.isAnyAhead(this.#store.applied, nowMs)
    return this.#role === "voter"
      ? isUpToDate || waitedMs >= CATCH_UP_MS
      : isUpToDate && peers.voters.some(hasReported)
  }

  /** Returns the voters that may hold records which this replica has yet to recover. */
  #awaited(): ReadonlyArray<ReplicaId> {
    return this.#peers.voters.filter((voter) => {
      const baseline = this.#peers.baselineOf(voter)
      return baseline === undefined || !this.#store.durable.covers(baseline)
    })
  }
}
