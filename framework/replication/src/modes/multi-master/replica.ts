import { encodeVote, Malformed, ReplicaId, type Roster } from "@lockstep/core"
import type { HaltReport } from "../../protocol/halt.ts"
import { HybridClock, type Stamp } from "../../crdt/clock.ts"
import { VersionVector, Writer } from "../../crdt/version.ts"
import type {
  Now,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
} from "../../protocol/mode.ts"
import { initialStatus, type PeerLag, type ReplicaStatus } from "../../protocol/status.ts"
import { CheckpointFetch } from "./checkpoint-fetch.ts"
import { Early } from "./early.ts"
import { Executions } from "./executions.ts"
import { Identity, isOf, replicaOf } from "./identity.ts"
import { StoreDamaged } from "../../storage/store-damaged.ts"
import { Ledger, type Overwritten } from "./ledger.ts"
import { decodeMessage, encodeMessage, type Message } from "./message.ts"
import { Peers } from "./peers.ts"
import { Readiness } from "./readiness.ts"
import { decodeRecord, type Written } from "./record.ts"
import type { ReplicaState } from "./replica-state.ts"
import { decodeQuestion, encodeReply } from "./request.ts"
import type { Conflicts } from "../../crdt/rules.ts"
import { Shipments } from "./shipments.ts"

/**
 * On shutdown, how long a replica waits for its clients to move (`REDIRECT_MS`) and for its peers to catch up
 * (`HAND_OVER_MS`).
 */
const REDIRECT_MS = 50
const HAND_OVER_MS = 300
/** Maximum interval between `Seen` broadcasts. */
const SEEN_MS = 1000
/** Approximate limit on the bytes of peers' records that are grouped into one journal write. */
const GATHERED_BYTES_MAX = 64 * 1024

/**
 * Replica protocol of the multi-master mode for one partition. Executes client writes locally, and merges the
 * writes of its peers.
 */
export class MultiMasterReplica implements ReplicaProtocol {
  readonly #options: ReplicaOptions
  readonly #state: ReplicaState
  readonly #ledger: Ledger
  readonly #identity: Identity
  readonly #clock: HybridClock
  readonly #executions: Executions
  readonly #peers: Peers
  readonly #readiness: Readiness
  readonly #early: Early
  /** Writers already reported to operators for a clock that is too far ahead. */
  readonly #ahead = new Set<Writer>()
  #roster: Roster
  #fetch: CheckpointFetch | undefined
  /** True from a start with a lost disk until `Recovered` is emitted. */
  #isDiskLost: boolean
  #halted: HaltReport | undefined
  #outputs: Array<ReplicaOutput> = []
  #malformed = 0
  /** Total bytes of records resent to peers that had missed them. */
  #repairedBytes = 0
  /**
   * Bytes of received records that wait for the next tick. Undefined if none has arrived since the last tick.
   */
  #gatheredBytes: number | undefined
  #toldAtMs = Number.NEGATIVE_INFINITY
  /** The synced journal position at the last `Seen` broadcast. */
  #told = 0

  constructor(options: ReplicaOptions, conflicts: Conflicts) {
    const { replica, incarnation = "only", roster } = options
    this.#options = options
    this.#ledger = new Ledger(options)
    this.#roster = roster
    this.#isDiskLost = options.disk === "lost"
    this.#early = new Early(options.bufferedRecordsMax)
    for (const written of this.#ledger.early) this.#early.add(written)
    const former = this.#ledger.writer
    const peers = (): ReadonlyArray<ReplicaId> => this.#peers.participants(this.#state.nowMs)
    this.#identity = new Identity({ replica, incarnation, former, peers })
    this.#peers = new Peers(replica, this.#identity.run, roster)
    this.#readiness = new Readiness(options, this.#peers, this.#ledger)
    this.#clock = new HybridClock(former ?? Writer(replica, this.#identity.run), conflicts)
    if (this.#ledger.ms > 0) this.#clock.hear({ ms: this.#ledger.ms + 1, count: 0 })
    this.#state = {
      options,
      identity: this.#identity,
      ledger: this.#ledger,
      peers: this.#peers,
      shipments: new Shipments(options.shipments, this.#peers.members),
      stable: new VersionVector(),
      readiness: this.#readiness,
      nowMs: 0,
      wallMs: 0,
      executed: 0,
      say: (...outputs) => void this.#outputs.push(...outputs),
    }
    this.#executions = new Executions(this.#state, this.#clock)
  }

  get status(): ReplicaStatus {
    const { position, actors, sessions } = this.#ledger
    return {
      ...initialStatus(this.#options),
      applied: position,
      caughtUp: this.#readiness.isReady,
      waits: this.#readiness.waits,
      roster: this.#roster,
      role: this.#readiness.role,
      halted: this.#halted,
      mayLeave: this.#mayLeave(),
      actors,
      resident: actors,
      sessions,
      executed: this.#state.executed,
      stable: this.#ledger.checkpointed,
      durable: this.#ledger.checkpointed,
      malformed: this.#malformed,
      stateDigest: () => this.#ledger.digest(),
      documents: (type) => this.#ledger.documents(type),
      spread: () => ({
        peers: new Map(this.#peers.members.map((peer) => [peer, this.#lagOf(peer)])),
        repairedBytes: this.#repairedBytes,
        retained: this.#ledger.recent.size,
      }),
    }
  }

  #mayLeave(): boolean {
    const { leavingSinceMs, journalError } = this.#readiness
    if (this.#halted !== undefined || journalError !== undefined) return true
    if (leavingSinceMs === undefined || !this.#executions.isIdle) return false
    const { nowMs, executed } = this.#state
    if (executed === 0 || this.#peers.voters.length === 0) return true
    return nowMs - leavingSinceMs >= (this.#peers.holds(this.#ledger.durable) ? REDIRECT_MS : HAND_OVER_MS)
  }

  #lagOf(peer: ReplicaId): PeerLag {
    const { durable, recent } = this.#ledger
    const seen = this.#peers.seenBy(peer) ?? new VersionVector()
    const lacking = durable.difference(seen).entries()
    const records = lacking.reduce((sum, [writer, seq]) => sum + seq - seen.last(writer), 0)
    const first = records === 0 ? undefined : recent.firstAfter(seen)
    return { records, ms: first === undefined ? 0 : Math.max(0, this.#state.wallMs - first.record.stamp.ms) }
  }

  step(input: ReplicaInput, now?: Now): ReadonlyArray<ReplicaOutput> {
    const state = this.#state
    state.nowMs = Math.max(state.nowMs, now?.monotonicMs ?? 0)
    state.wallMs = now?.wallMs ?? state.wallMs
    if (now !== undefined) this.#clock.correct(now.wallMs)
    this.#outputs = []
    if (this.#halted !== undefined) return this.#outputs
    try {
      this.#take(input)
      this.#checkpoint()
    } catch (cause) {
      if (cause instanceof StoreDamaged) this.#damaged(cause.message)
      else if (cause instanceof Malformed) this.#malformed++
      else throw cause
    }
    return this.#outputs
  }

  /**
   * Handles a corrupt store. Rejoins from the peers' state if another voter has all local records. Otherwise
   * halts, because some records may exist only on this disk.
   */
  #damaged(detail: string): void {
    const { position: applied } = this.#ledger
    const { chain } = initialStatus(this.#options)
    const isElsewhere = this.#peers.holds(this.#ledger.durable)
    const report = { reason: "store-damaged", detail, applied, chain } as const
    this.#halted = report
    this.#outputs = [{ _tag: isElsewhere ? "Rejoin" : "Halt", report }]
  }

  #take(input: ReplicaInput): void {
    switch (input._tag) {
      case "Message":
        return this.#ask(input)
      case "Peer":
        return this.#hear(peerOf(input.from), decodeMessage(input.bytes))
      case "Journaled":
        return this.#journaled(input.write)
      case "Executed":
        return this.#executions.executed(input.executed)
      case "Continue":
        return this.#ledger.proceed()
      case "Persisted":
        return this.#state.say(...this.#ledger.persisted(input.seq))
      case "Answer":
        return this.#fetched(input)
      case "Leave":
        this.#readiness.leavingSinceMs ??= this.#state.nowMs
        return this.#executions.goOn()
      case "JournalFailed":
        this.#readiness.journalError = input.error
        return this.#executions.goOn()
      case "JournalResumed":
        this.#readiness.journalError = undefined
        return
      case "Roster":
        return this.#follow(input.roster)
      case "Tick":
        return this.#tick()
      default: // this mode uses no other input
    }
  }

  #follow(roster: Roster): void {
    if (roster.epoch <= this.#roster.epoch) return
    this.#roster = roster
    this.#peers.follow(roster)
    this.#readiness.follow(roster)
    this.#state.shipments.follow(this.#peers.members)
    this.#state.say({ _tag: "Report", event: { event: "membership", role: this.#readiness.role, ...roster } })
    this.#catchUp()
    this.#tellSeen()
  }

  #ask({ bytes, server = "" }: ReplicaInput & { readonly _tag: "Message" }): void {
    const question = decodeQuestion(bytes)
    if ((this.#gatheredBytes ?? 0) > 0) this.#applyEarly()
    if (question._tag !== "Locate") return this.#executions.ask(question)
    if (!this.#readiness.isReady || this.#readiness.isUnavailable) return
    const reply = encodeReply({
      _tag: "Here",
      run: this.#identity.run,
      question: question.question,
      server,
      durable: this.#ledger.history.upTo(this.#ledger.durable),
    })
    for (const part of encodeVote(this.#options.replica, reply, undefined))
      this.#state.say({ _tag: "Send", to: question.client, bytes: part })
  }

  #hear(from: ReplicaId, message: Message | undefined): void {
    if (message === undefined) return
    if (message._tag === "Missing") return this.#share(from, message)
    if (message._tag === "Offer") return this.#begin(from, message.checkpoint)
    if (message._tag === "Echo") return this.#peers.echoed(from, message)
    if (message._tag === "Probe")
      return this.#send(from, { _tag: "Echo", nonce: message.nonce, run: this.#identity.run })
    const standing = this.#peers.hear(from, message.run, this.#state.nowMs)
    if (standing === "former") return this.#send(from, { _tag: "Probe", nonce: this.#peers.nonceFor(from) })
    if (message._tag === "Records") this.#receive(from, message)
    else {
      this.#peers.saw(from, message)
      this.#state.shipments.held(from, message.seen)
      this.#identity.hear(from, message)
      this.#catchUp()
      this.#executions.goOn()
    }
    if (standing === "new") this.#tellSeen() // the peer may be waiting for its incarnation to be acknowledged
  }

  #share(to: ReplicaId, { seen }: Message & { readonly _tag: "Missing" }): void {
    const found = this.#ledger.recent.since(seen)
    if (found === undefined ? !this.#ledger.offers(seen) : found.records.length === 0) return
    const bytes = encodeMessage(
      found === undefined
        ? { _tag: "Offer", checkpoint: this.#ledger.checkpointed }
        : { _tag: "Records", run: this.#identity.run, ...found },
    )
    if (found !== undefined) this.#repairedBytes += bytes.length
    this.#state.say({ _tag: "Tell", to, bytes })
  }

  /**
   * Starts fetching the differing rows of a peer's checkpoint, because the peer has discarded the records
   * that are missing here.
   */
  #begin(from: ReplicaId, checkpoint: number): void {
    if (this.#fetch !== undefined || checkpoint === 0) return
    this.#fetch = new CheckpointFetch(from, { checkpoint, ledger: this.#ledger, nowMs: this.#state.nowMs })
    this.#state.say(this.#fetch.begin())
  }

  #fetched({ from, answer }: ReplicaInput & { readonly _tag: "Answer" }): void {
    const fetch = this.#fetch
    if (fetch === undefined || from !== fetch.from) return
    const outputs = fetch.answered(answer, this.#state.nowMs)
    const state = outputs === "gone" ? undefined : fetch.complete
    if (outputs === "gone" || state !== undefined) this.#fetch = undefined
    else this.#state.say(...outputs)
    if (state === undefined) return
    this.#ledger.join(state, this.#state.say)
    if (!this.#clock.isTooFarAhead(state, this.#state.wallMs))
      this.#clock.hear({ ms: state.ms + 1, count: 0 })
    this.#applyEarly()
    this.#executions.goOn()
    this.#askFor(from) // get the records after the checkpoint
  }

  #checkpoint(): void {
    const changes = this.#ledger.checkpoint(this.#clock.ms)
    if (changes !== undefined) this.#state.say({ _tag: "Persist", changes })
    if (this.#ledger.asks()) this.#state.say({ _tag: "Continue" })
  }

  /**
   * Buffers a peer's records. Records that arrive close together share one journal write (group commit),
   * unless a client request arrives in between.
   */
  #receive(from: ReplicaId, { records, isMore }: Message & { readonly _tag: "Records" }): void {
    const { applied, position } = this.#ledger
    for (const bytes of records) {
      const record = decodeRecord(bytes)
      if (!this.#early.fits(record.dot, applied)) this.#applyEarly()
      if (!applied.has(record.dot) && this.#early.fits(record.dot, applied))
        this.#early.add({ record, bytes: Buffer.from(bytes) })
      if (this.#gatheredBytes !== undefined) this.#gatheredBytes += bytes.length
    }
    const isAwaited = isMore || !this.#readiness.isReady || !this.#executions.isIdle
    if (isAwaited || (this.#gatheredBytes ?? GATHERED_BYTES_MAX) >= GATHERED_BYTES_MAX) this.#applyEarly()
    // A duplicate reply must not start a second stream of requests.
    if (isMore && this.#ledger.position > position) this.#askFor(from)
  }

  /** Applies the buffered records whose dependencies are satisfied. */
  #applyEarly(): void {
    if (this.#readiness.journalError !== undefined) return // unwritten records would pile up in memory
    const { applied } = this.#ledger
    this.#gatheredBytes = 0
    const ready: Array<Written> = []
    const next = applied.copy()
    for (;;) {
      const written = this.#early.take(next)
      if (written === undefined) break
      next.advance(written.record.dot)
      this.#observe(written.record.stamp)
      ready.push(written)
    }
    if (ready.length === 0) return
    this.#report(this.#ledger.append(ready, this.#state.say))
    this.#executions.goOn()
  }

  /**
   * Advances the local clock to a record's timestamp. A timestamp too far in the future is reported and
   * ignored, so that one wrong clock cannot skew the others.
   */
  #observe(stamp: Stamp): void {
    const { wallMs, say } = this.#state
    if (!this.#clock.isTooFarAhead(stamp, wallMs)) {
      this.#clock.hear(stamp)
      this.#ahead.delete(stamp.writer)
    } else if (!this.#ahead.has(stamp.writer)) {
      this.#ahead.add(stamp.writer)
      const [replica, aheadMs] = [replicaOf(stamp.writer), Math.ceil(stamp.ms - wallMs)]
      say({ _tag: "Report", event: { event: "clock-ahead", replica, aheadMs } })
    }
  }

  /**
   * Reports overwritten assignments. Only the replica that made an assignment reports it, so each is reported
   * once.
   */
  #report(lost: ReadonlyArray<Overwritten>): void {
    for (const { type, key, field, value, writer, to } of lost) {
      if (!isOf(writer, this.#options.replica)) continue
      const overwritten = { type, key, field, value, by: replicaOf(to) }
      this.#state.say({ _tag: "Report", event: { event: "overwritten", ...overwritten } })
    }
  }

  #journaled(write: number): void {
    const written = this.#ledger.journaled(write)
    this.#executions.journaled(written)
    const own = written.filter(({ record }) => isOf(record.dot.writer, this.#options.replica))
    if (own.length === 0) return
    const records = own.map(({ bytes }) => bytes)
    this.#state.say({
      _tag: "Tell",
      bytes: encodeMessage({ _tag: "Records", run: this.#identity.run, records, isMore: false }),
    })
  }

  #tick(): void {
    const { nowMs } = this.#state
    this.#identity.tick(nowMs)
    this.#ledger.tick()
    const since = this.#executions.since(this.#ledger.durable)
    this.#state.stable = this.#peers.stable(this.#ledger.applied, since, nowMs)
    this.#ledger.trim(this.#state.stable)
    if (this.#fetch?.isIdle(nowMs) === true) this.#fetch = undefined
    if (!this.#early.isEmpty) {
      this.#early.drop(this.#ledger.applied)
      this.#applyEarly()
    }
    this.#gatheredBytes = undefined
    this.#catchUp()
    this.#executions.goOn()
    const peer = this.#peers.toAsk(this.#ledger.applied, nowMs)
    if (peer !== undefined && this.#fetch === undefined) this.#askFor(peer)
    if (nowMs >= this.#toldAtMs + SEEN_MS || this.#ledger.synced > this.#told) this.#tellSeen()
  }

  #catchUp(): void {
    this.#readiness.update(this.#state.nowMs)
    if (!this.#isDiskLost || !this.#readiness.isRecovered) return
    this.#isDiskLost = false
    this.#state.say({ _tag: "Recovered" })
  }

  #askFor(to: ReplicaId): void {
    if (this.#readiness.journalError !== undefined) return
    this.#peers.asked(to, this.#state.nowMs)
    this.#send(to, { _tag: "Missing", seen: this.#ledger.applied })
  }

  #send(to: ReplicaId, message: Message): void {
    this.#state.say({ _tag: "Tell", to, bytes: encodeMessage(message) })
  }

  #tellSeen(): void {
    this.#toldAtMs = this.#state.nowMs
    this.#told = this.#ledger.synced
    const [run, seen, heard] = [this.#identity.run, this.#ledger.durable, this.#peers.heard]
    const since = this.#executions.since(seen)
    const pending = this.#early.received(this.#ledger.applied).difference(seen)
    const due = this.#early.due(this.#ledger.applied).difference(seen)
    this.#state.say({
      _tag: "Tell",
      bytes: encodeMessage({ _tag: "Seen", run, seen, since, pending, due, heard }),
    })
  }
}

/**
 * Parses a sender name. Throws {@link Malformed} if it is invalid: without NATS permissions, anyone can
 * publish on replica subjects.
 */
function peerOf(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch (cause) {
    throw new Malformed("invalid replica id", { cause })
  }
}
