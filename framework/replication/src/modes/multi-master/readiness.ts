import type { ReplicaId, Roster } from "@lockstep/core"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { ReplicaRole } from "../../protocol/status.ts"
import type { Ledger } from "./ledger.ts"
import { type Peers, PRESENT_MS } from "./peers.ts"

/**
 * How long a replica with an intact disk waits at startup for silent peers, and to catch up. These limits
 * affect only freshness, not safety.
 */
const ALONE_MS = 250
const CATCH_UP_MS = 30_000

/**
 * Decides whether a replica may serve clients. A replica that lost its disk, or is new to the roster, must
 * first recover: it persists every record that each other voter had when that voter acknowledged this
 * incarnation. Recovery has no timeout.
 */
export class Readiness {
  /** The error message while journal writes are failing. */
  journalError: string | undefined
  /** Time at which shutdown was requested. */
  leavingSinceMs: number | undefined
  readonly #options: ReplicaOptions
  readonly #peers: Peers
  readonly #ledger: Ledger
  #role: ReplicaRole = "unlisted"
  #isRecovered: boolean
  #hasCaughtUp: boolean
  #beganAtMs: number | undefined

  constructor(options: ReplicaOptions, peers: Peers, ledger: Ledger) {
    const { disk = "intact", roster } = options
    this.#options = options
    this.#peers = peers
    this.#ledger = ledger
    this.#isRecovered = disk === "intact" || (disk === "first-start" && roster.epoch === 1)
    this.#hasCaughtUp = peers.members.length === 0
    this.follow(roster)
  }

  get role(): ReplicaRole {
    return this.#role
  }

  get isRecovered(): boolean {
    return this.#isRecovered
  }

  /** Whether a voter is ready to serve, or a non-voter is ready to become a voter. */
  get isReady(): boolean {
    return (
      this.#hasCaughtUp && this.journalError === undefined && (this.#isRecovered || this.#role !== "voter")
    )
  }

  /** Whether clients should use another replica instead of waiting for this one. */
  get isUnavailable(): boolean {
    return !this.#isRecovered || this.journalError !== undefined || this.leavingSinceMs !== undefined
  }

  /** Why the replica is not ready, if the cause may need an operator. */
  get waits(): string | undefined {
    if (this.journalError !== undefined) return `The replica cannot write its journal: ${this.journalError}.`
    if (this.#isRecovered || this.#role !== "voter") return undefined
    const awaited = this.#awaited()
    if (awaited.length === 0) return undefined
    return `The replica's disk may be missing acknowledged writes. It is waiting to recover them from ${awaited.join(", ")}.`
  }

  follow({ voters, standbys }: Roster): void {
    const { replica } = this.#options
    this.#role = voters.includes(replica) ? "voter" : standbys.includes(replica) ? "standby" : "unlisted"
    if (this.#role !== "voter") this.#isRecovered = false
  }

  update(nowMs: number): void {
    const waitedMs = nowMs - (this.#beganAtMs ??= nowMs)
    if (!this.#isRecovered && this.#role === "voter") {
      const skipsSilent = this.#options.acceptsDataLoss === true && waitedMs >= PRESENT_MS
      this.#isRecovered = this.#awaited().every((peer) => skipsSilent && !this.#peers.isPresent(peer, nowMs))
      this.#hasCaughtUp ||= this.#isRecovered
    } else this.#hasCaughtUp ||= this.#isCaughtUp(nowMs, waitedMs)
  }

  #isCaughtUp(nowMs: number, waitedMs: number): boolean {
    const peers = this.#peers
    const isHeard = (peer: ReplicaId): boolean =>
      peers.seenBy(peer) !== undefined && peers.isPresent(peer, nowMs)
    const isLevel =
      (waitedMs >= ALONE_MS || peers.members.every(isHeard)) && !peers.isAhead(this.#ledger.applied, nowMs)
    return this.#role === "voter" ? isLevel || waitedMs >= CATCH_UP_MS : isLevel && peers.voters.some(isHeard)
  }

  /** Returns the voters that may hold records which this replica has yet to recover. */
  #awaited(): ReadonlyArray<ReplicaId> {
    return this.#peers.voters.filter((voter) => {
      const baseline = this.#peers.baselineOf(voter)
      return baseline === undefined || !this.#ledger.durable.covers(baseline)
    })
  }
}
