import { type ClientId, digest, encodeVote, type ReplicaId } from "@lockstep/core"
import { Writer } from "../../crdt/version.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import { encode } from "../../wire/codec.ts"
import { Ledger } from "./ledger.ts"
import type { Limits } from "./limits.ts"
import { Message } from "./message.ts"
import { Peers } from "./peers.ts"
import { Placement } from "./placement.ts"
import { Reply } from "./request.ts"
import type { Route } from "./ring.ts"
import type { Rules } from "./rules.ts"
import { Sessions } from "./sessions.ts"

/** Time that a starting replica waits for its peers' first heartbeats. */
const ALONE_MS = 250

/** State shared by the components of one leaderless replica. */
export class ReplicaState {
  readonly options: ReplicaOptions
  readonly rules: Rules
  readonly limits: Limits
  readonly replica: ReplicaId
  /** Unique id of this process incarnation. */
  readonly run: string
  readonly ledger: Ledger
  readonly peers = new Peers()
  readonly sessions: Sessions
  /** The actor ids of each batch that this replica is currently coordinating. */
  readonly inUse = new Set<ReadonlyArray<string>>()
  readonly counts = { executed: 0, malformed: 0, stale: 0, repaired: { read: 0, hint: 0, "anti-entropy": 0 } }
  /**
   * `placement` and `isFilled` change only after they are on disk, so a replica that has replied in an epoch
   * never returns to an earlier one.
   */
  placement: Placement
  isFilled: boolean
  /** True if the replica coordinates calls and counts towards read quorums. Never true while `isLost`. */
  isReady = false
  /** True if the disk may have lost acknowledged writes. The replica then counts towards no quorum. */
  isLost: boolean
  /** The error message while the disk refuses writes. */
  diskError: string | undefined
  /** Writer id for the dots that this replica creates. */
  writer: Writer
  nowMs = 0
  wallMs = 0
  outputs: Array<ReplicaOutput> = []
  #token: number
  #lives = 0

  constructor(options: ReplicaOptions, rules: Rules, limits: Limits) {
    const drawn = digest(options.incarnation ?? "only")
    this.options = options
    this.rules = rules
    this.limits = limits
    this.replica = options.replica
    this.run = drawn.slice(0, 8)
    // so replies to an earlier incarnation match no token
    this.#token = Number.parseInt(drawn.slice(8, 20), 16)
    this.writer = Writer(this.replica, this.run)
    this.sessions = new Sessions(this.run)
    this.ledger = new Ledger(options, (output) => this.say(output))
    this.isLost = options.disk === "lost" || this.ledger.hasGap
    const { roster, isFilled } = this.ledger.standing
    this.placement = new Placement(roster, rules)
    this.isFilled = isFilled || roster.previous === undefined
  }

  get epoch(): number {
    return this.placement.roster.epoch
  }

  /** True just after startup, while some current or former voter has not yet sent a heartbeat. */
  get isListening(): boolean {
    const { peers, placement, replica } = this
    if (peers.listenedMs >= ALONE_MS) return false
    const { voters, previous = [] } = placement.roster
    return [...voters, ...previous].some((other) => other !== replica && !peers.isPresent(other))
  }

  /** Whether the peer is reachable and has finished taking over its ranges in this epoch. */
  readonly isSettled = (peer: ReplicaId): boolean => {
    const heartbeat = this.peers.heartbeatOf(peer)
    return this.peers.isPresent(peer) && heartbeat?.roster.epoch === this.epoch && heartbeat.isFilled
  }

  get isBacklogged(): boolean {
    return this.ledger.backlog >= this.limits.syncsMax
  }

  isGone(peer: ReplicaId): boolean {
    return this.peers.isGone(peer)
  }

  /** Whether the operator has accepted losing the writes that only this unreachable peer holds. */
  isWrittenOff(peer: ReplicaId): boolean {
    return this.options.acceptsDataLoss === true && this.peers.isAway(peer)
  }

  nextToken(): number {
    return ++this.#token
  }

  /**
   * Switches to a new writer id. Needed when peers may hold one of this replica's dots that it does not hold
   * itself, because the old id would issue that dot again.
   */
  rename(): void {
    this.writer = Writer(this.replica, `${this.run}${(this.#lives++).toString(36)}`)
  }

  owns(range: number): boolean {
    return this.placement.ring.route(range).owners.includes(this.replica)
  }

  /**
   * Returns the replicas that count towards a quorum: the owners and, in a sloppy quorum, one substitute for
   * each unreachable owner.
   */
  membersOf({ owners, preferred }: Route): ReadonlyArray<ReplicaId> {
    if (preferred.length === owners.length) return owners
    const there = preferred.filter((other) => other === this.replica || this.peers.isPresent(other))
    return [...new Set([...owners, ...there.slice(0, owners.length)])]
  }

  /** Returns the ids of all actors in batches that this replica is coordinating. */
  used(): ReadonlySet<string> {
    return new Set([...this.inUse].flat())
  }

  say(output: ReplicaOutput): void {
    this.outputs.push(output)
  }

  tell(to: ReplicaId, message: Message): void {
    this.say({ _tag: "Tell", to, bytes: encode(Message, message) })
  }

  reply(to: ClientId, reply: Reply, outcomes?: Uint8Array): void {
    for (const bytes of encodeVote(this.replica, encode(Reply, reply), outcomes))
      this.say({ _tag: "Send", to, bytes })
  }
}
