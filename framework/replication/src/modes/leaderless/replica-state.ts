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

/** So long a replica that begins waits to hear the others, milliseconds. */
const ALONE_MS = 250

/** What the parts of one replica share. */
export class ReplicaState {
  readonly options: ReplicaOptions
  readonly rules: Rules
  readonly limits: Limits
  readonly replica: ReplicaId
  /** Tells this run of its process from all others. */
  readonly run: string
  readonly ledger: Ledger
  readonly peers = new Peers()
  readonly sessions: Sessions
  /** The actors of each batch that is coordinated here now. */
  readonly inUse = new Set<ReadonlyArray<string>>()
  readonly counts = { executed: 0, malformed: 0, stale: 0, repaired: { read: 0, hint: 0, "anti-entropy": 0 } }
  /** Both as the disk has them: a replica that has answered in an epoch never goes back to the one before. */
  placement: Placement
  isFilled: boolean
  /** It coordinates calls and counts in reads. Never while `isLost`. */
  isReady = false
  /** Its disk may lack what it has acknowledged: it counts in no quorum. */
  isLost: boolean
  /** Why its disk refuses writes. */
  diskError: string | undefined
  /** The name in the dots that it makes. */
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
    this.#token = Number.parseInt(drawn.slice(8, 20), 16) // an answer to an earlier run fits nothing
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

  /** It has only just begun, and not heard all who own something, or did. */
  get isListening(): boolean {
    const { peers, placement, replica } = this
    if (peers.listenedMs >= ALONE_MS) return false
    const { voters, previous = [] } = placement.roster
    return [...voters, ...previous].some((other) => other !== replica && !peers.isPresent(other))
  }

  /** Whether this peer is there, and filled in this epoch. */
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

  /** Whether the operator has given up what only this peer holds. */
  isWrittenOff(peer: ReplicaId): boolean {
    return this.options.acceptsDataLoss === true && this.peers.isAway(peer)
  }

  nextToken(): number {
    return ++this.#token
  }

  /** Others may hold a dot of this replica's that it does not hold itself: under the same name, it would make that dot again. */
  rename(): void {
    this.writer = Writer(this.replica, `${this.run}${(this.#lives++).toString(36)}`)
  }

  owns(range: number): boolean {
    return this.placement.ring.route(range).owners.includes(this.replica)
  }

  /** Whose answers count: the owners, and in a sloppy quorum one who stands in for each that is away. */
  membersOf({ owners, preferred }: Route): ReadonlyArray<ReplicaId> {
    if (preferred.length === owners.length) return owners
    const there = preferred.filter((other) => other === this.replica || this.peers.isPresent(other))
    return [...new Set([...owners, ...there.slice(0, owners.length)])]
  }

  /** The actors that batches are at. */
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
