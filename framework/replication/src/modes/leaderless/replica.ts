import { digest, Malformed, ReplicaId, type Roster } from "@lockstep/core"
import type { HaltReport } from "../../protocol/halt.ts"
import type {
  Now,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
} from "../../protocol/mode.ts"
import { StoreDamaged } from "../../storage/store-damaged.ts"
import { initialStatus, type ReplicaRole, type ReplicaStatus } from "../../protocol/status.ts"
import { AntiEntropy } from "./anti-entropy.ts"
import { decode, encode } from "../../wire/codec.ts"
import { Coordinator } from "./coordinator.ts"
import { Handoff } from "./handoff.ts"
import { LIMITS, type Limits } from "./limits.ts"
import { Message } from "./message.ts"
import { answerCompare, answerList, answerRead, answerWrite } from "./owner.ts"
import { Placement } from "./placement.ts"
import { Reads } from "./reads.ts"
import { Recovery } from "./recovery.ts"
import { ReplicaState } from "./replica-state.ts"
import { Question } from "./request.ts"
import type { Rules } from "./rules.ts"
import { Writes } from "./writes.ts"

const HEARTBEAT_MS = 500
const CLOCK_AHEAD = "has a clock that is more than clockErrorMs ahead of its peers"

/**
 * Replica protocol of the leaderless mode: coordinates calls, and stores and repairs the actors that it owns.
 */
export class LeaderlessReplica implements ReplicaProtocol {
  readonly #state: ReplicaState
  readonly #reads: Reads
  readonly #writes: Writes
  readonly #handoff: Handoff
  readonly #antiEntropy: AntiEntropy
  readonly #recovery: Recovery
  readonly #coordinator: Coordinator
  readonly #initial: ReplicaStatus
  /** Peers whose clocks are too far ahead of this replica's. */
  readonly #ahead = new Set<ReplicaId>()
  /** True if a majority reports that this replica's clock is too far ahead. */
  #isAhead = false
  #isLeaving = false
  #halted: HaltReport | undefined
  #tickedMs: number | undefined
  #heartbeatMs = Number.NEGATIVE_INFINITY

  constructor(options: ReplicaOptions, rules: Rules, limits: Limits = LIMITS) {
    const state = (this.#state = new ReplicaState(options, rules, limits))
    this.#reads = new Reads(state, (owner, ids) => this.#handoff.hint(owner, ids, "read"))
    this.#writes = new Writes(state, (owner, ids) => this.#handoff.hint(owner, ids, "hint"))
    this.#handoff = new Handoff(state, this.#writes)
    this.#antiEntropy = new AntiEntropy(state, () => this.#recovery.check())
    this.#recovery = new Recovery(state, this.#antiEntropy.compared, () => this.#beat())
    this.#coordinator = new Coordinator(state, this.#reads, this.#writes)
    this.#initial = initialStatus(options)
    this.#follow(options.roster)
  }

  get status(): ReplicaStatus {
    const { ledger, placement, counts, sessions, inUse, isReady, isFilled } = this.#state
    const waits = this.#recovery.waits ?? (this.#isAhead ? `it ${CLOCK_AHEAD}` : undefined)
    return {
      ...this.#initial,
      roster: placement.roster,
      role: this.#role,
      applied: ledger.position,
      caughtUp: isReady && waits === undefined && this.#state.diskError === undefined,
      waits,
      halted: this.#halted,
      mayLeave: this.#isLeaving ? inUse.size === 0 && this.#writes.isIdle : undefined,
      actors: ledger.actors,
      resident: ledger.actors,
      sessions: sessions.size,
      executed: counts.executed,
      malformed: counts.malformed,
      stable: ledger.checkpointed,
      durable: ledger.checkpointed,
      stateDigest: () => digest([...ledger.tree.ranges()].toSorted(([a], [b]) => a - b).join()),
      documents: (type) => ledger.documents(type),
      quorums: () => ({
        isFilled,
        stale: counts.stale,
        repaired: { ...counts.repaired },
        ...this.#handoff.status,
      }),
    }
  }

  step(input: ReplicaInput, now?: Now): ReadonlyArray<ReplicaOutput> {
    const state = this.#state
    if (this.#halted !== undefined) return []
    state.nowMs = Math.max(state.nowMs, now?.monotonicMs ?? 0)
    state.wallMs = Math.max(0, Math.floor(now?.wallMs ?? state.wallMs))
    try {
      this.#take(input)
      state.ledger.checkpoint()
    } catch (cause) {
      if (cause instanceof StoreDamaged) return [this.#damaged(cause.message)]
      if (!(cause instanceof Malformed)) throw cause
      state.counts.malformed++
    }
    const { outputs } = state
    state.outputs = []
    return outputs
  }

  #take(input: ReplicaInput): void {
    const { ledger } = this.#state
    switch (input._tag) {
      case "Message":
        return this.#ask(decode(Question, input.bytes))
      case "Peer":
        return this.#hear(peerOf(input.from), decode(Message, input.bytes))
      case "Executed":
        return this.#coordinator.executed(input.executed)
      case "Journaled":
        return ledger.journaled(input.write)
      case "JournalFailed":
        this.#state.diskError = input.error
        return
      case "JournalResumed":
        this.#state.diskError = undefined
        return
      case "Continue":
        return ledger.proceed()
      case "Persisted":
        return ledger.persisted(input.seq)
      case "Roster":
        return this.#follow(input.roster)
      case "Leave":
        this.#isLeaving = true
        return
      case "Tick":
        return this.#tick()
      default: // this mode uses no other inputs
    }
  }

  #ask(question: Question): void {
    const state = this.#state
    switch (question._tag) {
      case "Execute":
        return this.#coordinator.execute(question, (id) =>
          this.#handoff.hasRoomFor(id) ? this.#objection : "holds too much data for other replicas",
        )
      case "Fence":
        return this.#coordinator.fence(question)
      case "Probe": {
        const [session, serves] = [state.sessions.probed(question), this.#objection === undefined]
        const { roster } = state.placement
        state.reply(question.client, { _tag: "Here", probe: question.probe, session, serves, roster })
      }
    }
  }

  /** The reason why this replica declines to coordinate calls, or undefined if it serves them. */
  get #objection(): string | undefined {
    if (this.#isLeaving) return "is shutting down"
    if (this.#isAhead) return CLOCK_AHEAD
    if (this.#state.diskError !== undefined) return `cannot write to its disk (${this.#state.diskError})`
    return this.#state.isReady ? undefined : "is catching up"
  }

  #hear(from: ReplicaId, message: Message): void {
    const state = this.#state
    const before = state.peers.heartbeatOf(from)
    state.peers.hear(from, message)
    switch (message._tag) {
      case "Heartbeat":
        if (before?.run !== message.run) this.#beat() // a starting peer waits for heartbeats
        // Rows may have moved from the restarted peer's lost disk to a replica that was already compared.
        if (state.isLost && before !== undefined && before.run !== message.run) this.#antiEntropy.restart()
        this.#compareClocks(from, message)
        return this.#follow(message.roster)
      case "Read":
        return answerRead(state, from, message)
      case "Write":
        if (message.updates.every(([id]) => this.#handoff.hasRoomFor(id)))
          return answerWrite(state, from, message)
        return state.tell(from, { _tag: "Rejected", token: message.token })
      case "Compare":
        this.#writes.compared(from)
        return answerCompare(state, from, message)
      case "List":
        return answerList(state, from, message)
      case "Rows":
        this.#reads.answered(from, message)
        return this.#antiEntropy.answered(message)
      case "Compared":
      case "Listed":
        return this.#antiEntropy.answered(message)
      case "Written":
      case "Lacking":
      case "Behind":
      case "Rejected":
        return this.#writes.answered(from, message)
    }
  }

  #tick(): void {
    const { ledger, peers, nowMs, replica, isReady } = this.#state
    peers.tick(nowMs - (this.#tickedMs ?? nowMs))
    this.#tickedMs = nowMs
    ledger.tick()
    this.#reads.tick()
    this.#writes.tick()
    this.#handoff.tick()
    this.#antiEntropy.goOn()
    const isDue = nowMs >= this.#heartbeatMs + HEARTBEAT_MS
    if (isDue || !isReady) this.#recovery.check()
    if (!isDue) return
    const { present } = peers
    const accusers = present.filter((peer) => peers.heartbeatOf(peer)?.ahead.includes(replica) === true)
    this.#isAhead = accusers.length > (present.length + 1) / 2
    this.#beat()
  }

  #beat(): void {
    const { run, placement, isReady, isFilled, wallMs, nowMs } = this.#state
    const heartbeat = { run, roster: placement.roster, isReady, isFilled, wallMs, ahead: [...this.#ahead] }
    const bytes = encode(Message, { _tag: "Heartbeat", ...heartbeat, foreign: this.#handoff.foreign })
    this.#heartbeatMs = nowMs
    this.#state.say({ _tag: "Tell", bytes })
  }

  /**
   * Checks whether a peer's clock is too far ahead. Network delay can only make a clock appear behind, so it
   * causes no false alarms.
   */
  #compareClocks(replica: ReplicaId, { wallMs }: Message<"Heartbeat">): void {
    const aheadMs = wallMs - this.#state.wallMs
    if (aheadMs <= this.#state.rules.conflicts.clockErrorMs) return void this.#ahead.delete(replica)
    if (!this.#ahead.has(replica))
      this.#state.say({ _tag: "Report", event: { event: "clock-ahead", replica, aheadMs } })
    this.#ahead.add(replica)
  }

  #follow(roster: Roster): void {
    const state = this.#state
    if (roster.epoch <= state.ledger.standing.roster.epoch) return
    state.ledger.stand({ roster, isFilled: false })
    state.ledger.whenSynced(() => {
      state.placement = new Placement(roster, state.rules)
      state.isFilled = false
      this.#antiEntropy.restart()
      this.#handoff.moved()
      this.#beat()
      state.say({ _tag: "Report", event: { event: "membership", role: this.#role, ...roster } })
    })
  }

  get #role(): ReplicaRole {
    const { placement, replica } = this.#state
    if (placement.roster.voters.includes(replica)) return "voter"
    return placement.roster.standbys.includes(replica) ? "standby" : "unlisted"
  }

  /**
   * Handles a damaged store by rejoining with the peers' data. Halts instead if w = 1, because acknowledged
   * writes may exist only on this disk.
   */
  #damaged(detail: string): ReplicaOutput {
    const { ledger, rules } = this.#state
    this.#halted = { reason: "store-damaged", detail, applied: ledger.position, chain: this.#initial.chain }
    return { _tag: rules.w > 1 ? "Rejoin" : "Halt", report: this.#halted }
  }
}

/**
 * Validates a sender's name, because without NATS permissions any client can publish on replica subjects.
 * Throws {@link Malformed}.
 */
function peerOf(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch (cause) {
    throw new Malformed("invalid replica name in a peer message", { cause })
  }
}
