import { digest, Malformed, ReplicaId, type Roster } from "@lockstep/core"
import type { HaltReport } from "../halt.ts"
import type { Now, ReplicaInput, ReplicaOptions, ReplicaOutput, ReplicaProtocol } from "../mode.ts"
import { StoreDamaged } from "../multi-master/ledger.ts"
import { initialStatus, type ReplicaRole, type ReplicaStatus } from "../status.ts"
import { AntiEntropy } from "./anti-entropy.ts"
import { decode, encode } from "./codec.ts"
import { Coordinator } from "./coordinator.ts"
import { Handoff } from "./handoff.ts"
import { Message } from "./message.ts"
import { answerCompare, answerList, answerRead, answerWrite } from "./owner.ts"
import { Placement } from "./placement.ts"
import { Reads } from "./reads.ts"
import { ReplicaState } from "./replica-state.ts"
import { Question } from "./request.ts"
import { RANGES } from "./ring.ts"
import type { Rules } from "./rules.ts"
import { Writes } from "./writes.ts"

const HEARTBEAT_MS = 500
/** So long a replica that begins tries to catch up with the others at most, milliseconds. */
const CATCH_UP_MS = 10_000

/** One replica: it coordinates calls, keeps the actors that it owns, and repairs them. */
export class LeaderlessReplica implements ReplicaProtocol {
  readonly #state: ReplicaState
  readonly #reads: Reads
  readonly #writes: Writes
  readonly #handoff: Handoff
  readonly #antiEntropy: AntiEntropy
  readonly #coordinator: Coordinator
  readonly #initial: ReplicaStatus
  /** Whose clocks are too far ahead of this one's. */
  readonly #ahead = new Set<ReplicaId>()
  /** Most peers say so of this one's. */
  #isAhead = false
  #isLeaving = false
  #halted: HaltReport | undefined
  #tickedMs: number | undefined
  #heartbeatMs = Number.NEGATIVE_INFINITY

  constructor(options: ReplicaOptions, rules: Rules) {
    const state = (this.#state = new ReplicaState(options, rules))
    this.#reads = new Reads(state, (owner, ids) => this.#handoff.hint(owner, ids, "read"))
    this.#writes = new Writes(state, (owner, ids) => this.#handoff.hint(owner, ids, "hint"))
    this.#handoff = new Handoff(state, this.#writes)
    this.#antiEntropy = new AntiEntropy(state, () => this.#catchUp())
    this.#coordinator = new Coordinator(state, this.#reads, this.#writes)
    this.#initial = initialStatus(options)
    this.#follow(options.roster)
  }

  get status(): ReplicaStatus {
    const { ledger, placement, counts, sessions, inUse, isReady, isFilled } = this.#state
    return {
      ...this.#initial,
      roster: placement.roster,
      role: this.#role,
      applied: ledger.position,
      caughtUp: isReady,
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
      default: // it uses nothing else
    }
  }

  #ask(question: Question): void {
    const state = this.#state
    switch (question._tag) {
      case "Execute":
        return this.#coordinator.execute(question, (id) =>
          this.#handoff.hasRoomFor(id) ? this.#objection : "holds too much for others",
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

  /** Why it coordinates nothing. */
  get #objection(): string | undefined {
    if (this.#isLeaving) return "is ending"
    if (this.#isAhead) return "has a clock that is ahead of the others' by more than clockErrorMs"
    return this.#state.isReady ? undefined : "is catching up"
  }

  #hear(from: ReplicaId, message: Message): void {
    const state = this.#state
    const before = state.peers.heartbeatOf(from)
    state.peers.hear(from, message)
    switch (message._tag) {
      case "Heartbeat":
        if (before?.run !== message.run) this.#beat() // it waits to hear who is there
        this.#compareClocks(from, message)
        return this.#follow(message.roster)
      case "Read":
        return answerRead(state, from, message)
      case "Write":
        if (message.updates.every(([id]) => this.#handoff.hasRoomFor(id)))
          return answerWrite(state, from, message)
        return state.tell(from, { _tag: "Rejected", token: message.token })
      case "Compare":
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
    if (isDue || !isReady) this.#catchUp()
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

  /** A message that takes long makes a clock seem behind, and never ahead. */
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
      this.#antiEntropy.moved()
      this.#handoff.moved()
      this.#beat()
      state.say({ _tag: "Report", event: { event: "membership", role: this.#role, ...roster } })
    })
  }

  /** Whether it is ready by now, and filled. */
  #catchUp(): void {
    const state = this.#state
    const { ledger, peers, placement, replica } = state
    if (state.isReady && state.isFilled) return
    const { compared } = this.#antiEntropy
    if (!state.isReady) {
      const isWaiting = state.isListening || peers.present.some((peer) => !compared.has(peer))
      if (isWaiting && peers.listenedMs < CATCH_UP_MS) return
      state.isReady = true
      this.#beat()
    }
    if (state.isFilled || ledger.standing.isFilled || ledger.standing.roster !== placement.roster) return
    const ready = [...compared].filter(([, { isReady }]) => isReady)
    const answered = new Map([...ready, [replica, { isReady: true, isFilled: false }]])
    for (let range = 0; range < RANGES; range++)
      if (state.owns(range) && !placement.coversPast(range, answered, peers.isGone)) return
    ledger.stand({ roster: placement.roster, isFilled: true })
    ledger.whenSynced(() => {
      state.isFilled = true
      this.#beat()
    })
  }

  get #role(): ReplicaRole {
    const { placement, replica } = this.#state
    if (placement.roster.voters.includes(replica)) return "voter"
    return placement.roster.standbys.includes(replica) ? "standby" : "unlisted"
  }

  /** It begins anew with what the others have; but not where something acknowledged may be on this disk only. */
  #damaged(detail: string): ReplicaOutput {
    const { ledger, rules } = this.#state
    this.#halted = { reason: "store-damaged", detail, applied: ledger.position, chain: this.#initial.chain }
    return { _tag: rules.w > 1 ? "Rejoin" : "Halt", report: this.#halted }
  }
}

/** Throws {@link Malformed}: where nothing is forbidden, anybody may write on the subjects of replicas. */
function peerOf(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch (cause) {
    throw new Malformed("no name of a replica", { cause })
  }
}
