import { encodeVote, Malformed, ReplicaId } from "@lockstep/core"
import type { HaltReport } from "../halt.ts"
import { HybridClock } from "../merging/clock.ts"
import { VersionVector, Writer } from "../merging/version.ts"
import type { Now, ReplicaInput, ReplicaOptions, ReplicaOutput, ReplicaProtocol } from "../mode.ts"
import { initialStatus, type PeerLag, type ReplicaStatus } from "../status.ts"
import { CheckpointFetch } from "./checkpoint-fetch.ts"
import { Early } from "./early.ts"
import { Executions } from "./executions.ts"
import { Identity, isOf, replicaOf } from "./identity.ts"
import { Ledger, type Overwritten, StoreDamaged } from "./ledger.ts"
import { decodeMessage, encodeMessage, type Message } from "./message.ts"
import { Peers } from "./peers.ts"
import { decodeRecord, type Written } from "./record.ts"
import type { ReplicaState } from "./replica-state.ts"
import { decodeQuestion, encodeReply } from "./request.ts"
import type { Conflicts } from "./rules.ts"
import { Shipments } from "./shipments.ts"

/** So long a replica that begins waits to hear the others, and so long it tries to catch up with them at most, milliseconds. */
const ALONE_MS = 250
const CATCH_UP_MS = 30_000
/** A replica tells what it has seen at least this often, milliseconds. */
const SEEN_MS = 1000
/** So many bytes of peers' records are gathered for one write of the journal, about. */
const GATHERED_BYTES_MAX = 64 * 1024

/** A replica that takes writes, as all others of its partition do, and joins theirs with its own. */
export class MultiMasterReplica implements ReplicaProtocol {
  readonly #options: ReplicaOptions
  readonly #state: ReplicaState
  readonly #ledger: Ledger
  readonly #identity: Identity
  readonly #clock: HybridClock
  readonly #executions: Executions
  readonly #peers = new Peers()
  readonly #early = new Early()
  /** Whose clocks are too far ahead, as operators were told. */
  readonly #ahead = new Set<ReplicaId>()
  readonly #members: ReadonlyArray<ReplicaId>
  #fetch: CheckpointFetch | undefined
  #beganAtMs: number | undefined
  #isLeaving = false
  #halted: HaltReport | undefined
  #outputs: Array<ReplicaOutput> = []
  #malformed = 0
  /** Of records that peers had missed. */
  #repairedBytes = 0
  /** Of records that wait for the next tick; undefined where none has come since the last one. */
  #gatheredBytes: number | undefined
  #toldAtMs = Number.NEGATIVE_INFINITY
  /** How many records were on the disk when the others were told last. */
  #told = 0

  constructor(options: ReplicaOptions, conflicts: Conflicts) {
    const { replica, incarnation = "only", roster } = options
    this.#options = options
    this.#ledger = new Ledger(options)
    const members = [...roster.voters, ...roster.standbys].filter((other) => other !== replica)
    this.#members = members
    for (const written of this.#ledger.early) this.#early.add(written)
    const former = this.#ledger.writer
    this.#identity = new Identity({ replica, incarnation, former, peers: members })
    this.#clock = new HybridClock(former ?? Writer(replica, this.#identity.run), conflicts)
    if (this.#ledger.ms > 0) this.#clock.hear({ ms: this.#ledger.ms + 1, count: 0 })
    this.#state = {
      options,
      conflicts,
      identity: this.#identity,
      ledger: this.#ledger,
      shipments: new Shipments(options.shipments, members),
      stable: new VersionVector(),
      isReady: members.length === 0,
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
      caughtUp: this.#state.isReady,
      halted: this.#halted,
      mayLeave: this.#isLeaving
        ? this.#executions.isIdle && this.#peers.holds(this.#ledger.durable)
        : undefined,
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
        peers: new Map(this.#members.map((peer) => [peer, this.#lagOf(peer)])),
        repairedBytes: this.#repairedBytes,
        retained: this.#ledger.recent.size,
      }),
    }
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

  /** It begins anew with what the others have; but not while something is on this disk only. */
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
        this.#isLeaving = true
        return
      case "Tick":
        return this.#tick()
      default: // it uses nothing else
    }
  }

  #ask({ bytes, server = "" }: ReplicaInput & { readonly _tag: "Message" }): void {
    const question = decodeQuestion(bytes)
    if ((this.#gatheredBytes ?? 0) > 0) this.#applyEarly()
    if (question._tag !== "Locate") return this.#executions.ask(question)
    if (!this.#state.isReady) return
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
    const standing = this.#peers.hear(from, message.run, this.#state.nowMs)
    if (standing === "former") return
    if (message._tag === "Records") this.#receive(from, message)
    else {
      this.#peers.saw(from, message)
      this.#state.shipments.held(from, message.seen)
      this.#identity.hear(from, message)
      this.#catchUp()
      this.#executions.goOn()
    }
    if (standing === "new") this.#tellSeen() // it may wait to be heard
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

  /** Records do not reach back to what is missing here: the rows that differ are fetched. */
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
    this.#clock.hear({ ms: state.ms + 1, count: 0 })
    this.#applyEarly()
    this.#executions.goOn()
    this.#askFor(from) // for what came since then
  }

  #checkpoint(): void {
    const changes = this.#ledger.checkpoint()
    if (changes !== undefined) this.#state.say({ _tag: "Persist", changes })
    if (this.#ledger.asks()) this.#state.say({ _tag: "Continue" })
  }

  /** Records that follow each other closely share one write of the journal (group commit), unless a caller asks for something meanwhile. */
  #receive(from: ReplicaId, { records, isMore }: Message & { readonly _tag: "Records" }): void {
    const { applied } = this.#ledger
    for (const bytes of records) {
      const record = decodeRecord(bytes)
      if (!applied.has(record.dot)) this.#early.add({ record, bytes: Buffer.from(bytes) })
      if (this.#gatheredBytes !== undefined) this.#gatheredBytes += bytes.length
    }
    const isAwaited = isMore || !this.#state.isReady || !this.#executions.isIdle
    if (isAwaited || (this.#gatheredBytes ?? GATHERED_BYTES_MAX) >= GATHERED_BYTES_MAX) this.#applyEarly()
    if (isMore) this.#askFor(from)
  }

  /** Applies what waits, as far as nothing is missing before it. */
  #applyEarly(): void {
    const { applied } = this.#ledger
    this.#gatheredBytes = 0
    const ready: Array<Written> = []
    const next = applied.copy()
    for (;;) {
      const written = this.#early.take(next, (one) => this.#isInTime(one))
      if (written === undefined) break
      next.advance(written.record.dot)
      this.#clock.hear(written.record.stamp)
      ready.push(written)
    }
    if (ready.length === 0) return
    this.#report(this.#ledger.append(ready, this.#state.say))
    this.#executions.goOn()
  }

  /** What is stamped too far ahead is not taken before its time: everything that was written after it would have to be as far ahead. */
  #isInTime({ record: { stamp } }: Written): boolean {
    const { wallMs, say } = this.#state
    const isInTime = !this.#clock.isTooFarAhead(stamp, wallMs)
    const replica = replicaOf(stamp.writer)
    if (isInTime) this.#ahead.delete(replica)
    else if (!this.#ahead.has(replica)) {
      this.#ahead.add(replica)
      const aheadMs = Math.ceil(stamp.ms - wallMs)
      say({ _tag: "Report", event: { event: "clock-ahead", replica, aheadMs } })
    }
    return isInTime
  }

  /** Each is told once: by whoever made the assignment that is gone. */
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
    this.#state.stable = this.#peers.stable(
      this.#members,
      this.#ledger.applied,
      this.#executions.since(this.#ledger.applied),
    )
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

  /** Whether callers may be answered: also where nobody is there to catch up with, or that takes very long. */
  #catchUp(): void {
    const state = this.#state
    if (state.isReady) return
    this.#beganAtMs ??= state.nowMs
    const ms = state.nowMs - this.#beganAtMs
    const isAlone =
      ms >= ALONE_MS || this.#members.every((member) => this.#peers.seenBy(member) !== undefined)
    state.isReady = (isAlone && !this.#peers.isAhead(this.#ledger.applied, state.nowMs)) || ms >= CATCH_UP_MS
  }

  #askFor(to: ReplicaId): void {
    this.#peers.asked(to, this.#state.nowMs)
    const bytes = encodeMessage({ _tag: "Missing", seen: this.#ledger.applied })
    this.#state.say({ _tag: "Tell", to, bytes })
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

/** Throws {@link Malformed}: where nothing is forbidden, anybody may write on the subjects of replicas. */
function peerOf(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch (cause) {
    throw new Malformed("no name of a replica", { cause })
  }
}
