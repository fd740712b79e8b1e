import { type Entry, Malformed, ReplicaId, StateTree } from "@lockstep/core"
import { Fetch } from "../../storage/fetch.ts"
import type { HaltReport } from "../../protocol/halt.ts"
import type { Attached } from "../../protocol/log.ts"
import type {
  Now,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
} from "../../protocol/mode.ts"
import type { ReplicaStatus } from "../../protocol/status.ts"
import { type Broken, Past } from "../../replica/past.ts"
import { envelopeOf } from "../../replica/work.ts"
import { Backup, type Need } from "./backup.ts"
import type { ReplicaState } from "./replica-state.ts"
import { Ledger } from "./ledger.ts"
import { decodeMessage, encodeOffer } from "./message.ts"
import type { Rules } from "./rules.ts"
import type { Accession } from "./term-report.ts"
import { Primary } from "./primary.ts"
import { authenticTermEntry } from "./term-entry.ts"
import { isSame, Terms } from "./terms.ts"
import { begunReport } from "./term-report.ts"
import { peerReport, termStatus, schemaOf, standingOf } from "./term-status.ts"
import { tell } from "./reply.ts"
import { decodeQuestion, type Question } from "./request.ts"
import { OtherSettings } from "./setting.ts"
import { decodeSnapshot, encodeSnapshot } from "./snapshot.ts"
import { LaggingReplica } from "./lagging-replica.ts"

/** Interval between a replica's status broadcasts. */
const REPORT_MS = 1000
/**
 * A longer gap between steps means that the process was busy or paused. Normally the shell ticks at least
 * twice in this time.
 */
const IDLE_MS = 100

/**
 * Replica protocol of the primary-backup mode for one partition. Acts as the primary or as a backup. Data
 * comes directly from clients or from the primary. The log alone determines the primary and the in-sync set.
 */
export class PrimaryBackupReplica implements ReplicaProtocol {
  readonly #options: ReplicaOptions
  readonly #state: ReplicaState
  readonly #past: Past
  readonly #terms: Terms
  readonly #ledger: Ledger
  #role: Primary | Backup
  /**
   * The primary role from this replica's last term as primary, kept to tell clients whether it started their
   * batches.
   */
  #formerly: Primary | undefined
  #fetch: Fetch | undefined
  /**
   * Set while the log is truncated past this replica's position, so that it needs a checkpoint to continue.
   */
  #lagging: LaggingReplica | undefined
  /** The first entry after a gap in the log, or 0 if no gap was found. */
  #goesOnAt = 0
  #outputs: Array<ReplicaOutput> = []
  /** The last entry that was already in the log when this replica started. */
  #replayUntil: number | undefined
  #halted: HaltReport | undefined
  #isDone = false
  #malformed = 0
  #reportedAtMs = Number.NEGATIVE_INFINITY
  readonly #otherSettings: OtherSettings

  constructor(options: ReplicaOptions, rules: Rules) {
    this.#options = options
    this.#past = new Past(options)
    this.#terms = new Terms(rules, options.roster)
    this.#ledger = new Ledger(options)
    const log = this.#ledger.restore(options.restore, this.#terms)
    if (log !== undefined) this.#past.restore(log)
    this.#state = {
      options,
      rules,
      life: { replica: options.replica, incarnation: options.incarnation ?? "only" },
      past: this.#past,
      terms: this.#terms,
      ledger: this.#ledger,
      isLeaving: false,
      nowMs: 0,
      executions: 0,
      executed: 0,
      truncated: 0,
      degradedCommands: 0,
      failovers: 0,
      say: (...outputs) => void this.#outputs.push(...outputs),
    }
    this.#role = new Backup(this.#state)
    this.#otherSettings = new OtherSettings(this.#state)
  }

  get status(): ReplicaStatus {
    const { seq: applied, chain } = this.#past
    const { shelved, actors, sessions } = this.#ledger
    return {
      applied,
      chain,
      from: Math.max(1, applied),
      caughtUp: this.#isCaughtUp && this.#fetch === undefined,
      halted: this.#halted,
      actors,
      resident: actors,
      sessions,
      executed: this.#state.executed,
      stable: shelved.position,
      durable: shelved.position,
      roster: this.#terms.roster,
      role: standingOf(this.#state),
      onProbation: this.#options.probation === "open",
      probation: this.#options.probation,
      schema: schemaOf(this.#state),
      waits: this.#lagging?.waits,
      repeated: 0,
      malformed: this.#malformed,
      term: termStatus(this.#state, this.#role),
      stateDigest: () => this.#ledger.digest(),
    }
  }

  /** Whether the replica has read all entries that were in the log when it started. */
  get #isCaughtUp(): boolean {
    return (
      this.#lagging === undefined && this.#replayUntil !== undefined && this.#past.seq >= this.#replayUntil
    )
  }

  step(input: ReplicaInput, now?: Now): ReadonlyArray<ReplicaOutput> {
    const beforeMs = this.#state.nowMs
    this.#state.nowMs = Math.max(beforeMs, now?.monotonicMs ?? beforeMs)
    const deafMs = this.#state.nowMs - beforeMs - IDLE_MS
    if (deafMs > 0 && this.#role instanceof Primary) this.#role.awoke(deafMs)
    this.#outputs = []
    if (this.#halted !== undefined || this.#isDone) return this.#outputs
    try {
      this.#take(input)
      if (this.#halted === undefined && !this.#isDone) this.#checkpoint()
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#rejoin("store-damaged", cause.message)
    }
    return this.#outputs
  }

  #take(input: ReplicaInput): void {
    const role = this.#role
    switch (input._tag) {
      case "Roster": // this mode reads rosters from the log
      case "JournalFailed": // the shell retries the write, and nothing is acknowledged before `Journaled`
      case "JournalResumed":
        return
      case "Attached":
        return this.#attach(input)
      case "Entries":
        for (const entry of input.entries) if (!this.#follow(entry)) break
        return
      case "Message":
        return this.#ask(input.bytes)
      case "Peer":
        return this.#hear(input.from, input.bytes)
      case "Answer":
        return this.#fetched(input)
      case "Continue":
        return this.#ledger.proceed()
      case "Persisted":
        return this.#state.say(...this.#ledger.persisted(input.seq, input.fetched))
      case "Journaled":
        this.#ledger.journaled(input.write)
        return this.#fetch === undefined ? role.journaled() : undefined
      case "Executed":
        return role.executed(input.executed)
      case "HandOver":
        return role instanceof Primary ? role.handOver(input.to) : undefined
      case "Leave":
        this.#state.isLeaving = true
        return role instanceof Primary ? role.handOver(undefined) : role.leave()
      case "Tick":
        return this.#tick()
    }
  }

  #attach(log: Attached): void {
    if (log.logId !== this.#options.logId)
      return this.#halt(
        "log-recreated",
        `the log was recreated: its id is ${log.logId}, but this replica expects ${this.#options.logId}`,
      )
    const firstSeq = Math.max(log.firstSeq, this.#goesOnAt)
    const isBehind = firstSeq > Math.max(1, this.#past.seq)
    this.#lagging = isBehind ? new LaggingReplica(firstSeq) : undefined
    this.#replayUntil ??= this.#past.replayUntil(log)
    if (!isBehind) this.#past.attached(log, this.#state.nowMs)
    else if (this.#role instanceof Primary) this.#resign(this.#role, "failover")
  }

  #tick(): void {
    const standing = this.#past.tick(this.#state.nowMs)
    if (standing === "reattach") this.#state.say({ _tag: "Reattach" })
    else if (standing !== "wait") this.#complain(standing)
    if (this.#halted !== undefined) return
    this.#ledger.tick()
    if (this.#fetch?.isIdle(this.#state.nowMs) === true) this.#fetch = undefined
    if (this.#fetch === undefined) this.#plead()
    if (this.#fetch === undefined && (this.#role instanceof Primary || this.#isCaughtUp)) this.#role.tick()
    if (this.#state.nowMs - this.#reportedAtMs < REPORT_MS) return
    this.#reportedAtMs = this.#state.nowMs
    this.#state.say({ _tag: "Tell", bytes: peerReport(this.#state) })
  }

  /**
   * Applies the entry if it is the next one in the log. Returns false if the entries after it must not be
   * processed.
   */
  #follow(entry: Entry): boolean {
    if (this.#lagging !== undefined) return false
    const continuation = this.#past.follow(entry)
    if (continuation === "again") return true
    if (continuation === "reattach") {
      this.#state.say({ _tag: "Reattach" })
      return false
    }
    if (continuation !== "next") {
      this.#complain(continuation)
      return false
    }
    this.#read(entry)
    return true
  }

  #read(entry: Entry): void {
    this.#ledger.read(entry)
    const envelope = authenticTermEntry(entry)
    const before = this.#terms.current
    const change = envelope && this.#terms.take(envelope, entry.source, entry.timeNs)
    if (envelope === undefined || change === undefined) {
      this.#malformed++
      return
    }
    if (envelope._tag === "Reconfiguration") {
      const role = standingOf(this.#state)
      this.#state.say({ _tag: "Report", event: { event: "membership", ...envelope.roster, role } })
    }
    if (change !== "elected" && change !== "renewed") return
    const byOffers = before.term === 0 ? "first" : "failover"
    const cause = envelope._tag === "Renewal" ? "hand-over" : byOffers
    const isNew = this.#past.seq > (this.#replayUntil ?? Number.POSITIVE_INFINITY)
    if (isNew && cause === "failover") this.#state.failovers++
    this.#termChanged(change, { before, cause })
  }

  /**
   * Handles an election or a renewal, and switches roles if this replica has become or ceased to be the
   * primary.
   */
  #termChanged(change: "elected" | "renewed", how: Omit<Accession, "silentSinceMs">): void {
    const { life } = this.#state
    const { primary } = this.#terms.current
    const role = this.#role
    const isPrimary = primary !== undefined && isSame(primary, life)
    this.#state.say({ _tag: "Truncatable", below: this.#terms.current.logBelow })
    if (change === "renewed" && role instanceof Primary) return isPrimary ? role.renewed() : undefined
    if (change === "elected") {
      this.#state.say({
        _tag: "Report",
        event: { event: "term", ...begunReport(this.#state, { ...how, isPrimary }) },
      })
      const backup = role instanceof Primary ? this.#resign(role, how.cause) : role
      if (isPrimary) {
        this.#role = new Primary(this.#state, { ...how, silentSinceMs: backup.silentSinceMs })
        return
      }
    }
    if (this.#role instanceof Backup) this.#role.termChanged(change)
  }

  #resign(role: Primary, cause: Accession["cause"]): Backup {
    role.end(cause === "hand-over" ? cause : "failover")
    this.#formerly = role
    this.#ledger.hide()
    const backup = (this.#role = new Backup(this.#state))
    for (const question of role.held) this.#elsewhere(question)
    return backup
  }

  #ask(bytes: Uint8Array): void {
    const question = this.#understand(bytes)
    if (question === undefined) return
    if (question._tag === "Locate") return this.#elsewhere(question)
    const { term } = this.#terms.current
    const role = this.#role
    const isBounded = question._tag === "Read" && question.maxStalenessMs !== undefined
    if (isBounded && role instanceof Backup && this.#fetch === undefined) return role.ask(question)
    if (role instanceof Primary && question.term === term) return role.ask(question)
    this.#elsewhere(question)
  }

  #understand(bytes: Uint8Array): Question | undefined {
    try {
      return decodeQuestion(bytes)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#malformed++
      return undefined
    }
  }

  /**
   * Replies `Elsewhere` with the current primary. Used for `Locate`, and for requests addressed to another
   * replica or term.
   */
  #elsewhere(question: Question): void {
    const { term, primary } = this.#terms.current
    const former = this.#formerly
    const isNamed = question._tag !== "Locate"
    const wasMeant = isNamed && former?.term === question.term
    const untouched = wasMeant && former.term < term && former.isUntouched(question.client, question.envelope)
    const number = isNamed ? envelopeOf(question.client, question.envelope)?.number : undefined
    const copy = "copy" in question && (!wasMeant || untouched) ? question.copy : undefined
    const about = { term, primary: primary?.replica, number, untouched, copy }
    tell(this.#state, question.client, { _tag: "Elsewhere", ...about })
  }

  #hear(from: string, bytes: Uint8Array): void {
    try {
      const message = decodeMessage(bytes)
      if (message === undefined) return this.#compare(from, bytes)
      const peer = ReplicaId(from)
      const role = this.#role
      if (message._tag === "Acknowledgement")
        return role instanceof Primary ? role.hear(peer, message) : undefined
      if (message._tag === "Plea") return this.#offer(peer, message.firstSeq)
      if (role instanceof Primary || this.#fetch !== undefined) return
      // until the log is replayed, this replica's view of the primary may be outdated
      if (this.#lagging === undefined && !this.#isCaughtUp) return
      const isShip = message._tag === "Ship"
      const need =
        this.#lagging?.hear(peer, message) ??
        (isShip && !this.#lagging ? role.hear(peer, message) : undefined)
      if (need !== undefined) this.#begin(need)
    } catch (cause) {
      if (!(cause instanceof Malformed || cause instanceof TypeError)) throw cause
      this.#malformed++
    }
  }

  /** Handles a peer's status report, and halts if this replica's mode setting conflicts with the group's. */
  #compare(from: string, bytes: Uint8Array): void {
    // report back immediately, so that the peer notices the change too
    if (this.#otherSettings.hear(from, bytes)) this.#reportedAtMs = Number.NEGATIVE_INFINITY
    const verdict = this.#isCaughtUp ? this.#otherSettings.verdict(this.#role) : undefined
    if (verdict !== undefined) this.#halt("other-setting", verdict)
  }

  #plead(): void {
    const plea = this.#lagging?.tick(this.#state.nowMs) ?? []
    if ("from" in plea) this.#begin(plea)
    else this.#state.say(...plea)
  }

  #offer(to: ReplicaId, firstSeq: number): void {
    const { position: checkpoint, log } = this.#ledger.shelved
    if (this.#lagging !== undefined) return
    if (log + 1 < firstSeq) this.#ledger.wantsCheckpoint = true
    else this.#state.say({ _tag: "Tell", to, bytes: encodeOffer({ checkpoint, log }) })
  }

  /**
   * Starts fetching a checkpoint. If the primary has none yet, a lagging replica waits, and any other replica
   * resets its state.
   */
  #begin({ from, checkpoint }: Need): void {
    if (checkpoint === undefined) return this.#lagging === undefined ? this.#beginAnew() : undefined
    const { nowMs, say } = this.#state
    this.#fetch = new Fetch(from, {
      seq: checkpoint,
      staged: this.#options.staged ?? [],
      read: (header) => decodeSnapshot(header),
      nowMs,
    })
    say(this.#fetch.begin())
  }

  /**
   * Resets the replica by installing an empty checkpoint. Used when its history has diverged and the primary
   * still has all records.
   */
  #beginAnew(): void {
    const nothing = { position: 0, spans: [], log: this.#past.position, root: new StateTree().root() }
    const checkpoint = { seq: 0, header: encodeSnapshot(nothing, this.#terms), buckets: new Map() }
    this.#isDone = true
    this.#state.say({ _tag: "Install", checkpoint })
  }

  #fetched(input: ReplicaInput & { readonly _tag: "Answer" }): void {
    const fetch = this.#fetch
    if (fetch === undefined || input.from !== fetch.from) return
    const outputs = fetch.answered(input.answer, this.#state.nowMs)
    if (outputs === "gone") {
      this.#fetch = undefined
      return
    }
    this.#state.say(...outputs)
    const checkpoint = fetch.complete
    if (checkpoint === undefined) return
    this.#isDone = true
    this.#state.say({ _tag: "Install", checkpoint })
  }

  #checkpoint(): void {
    if (this.#fetch !== undefined) return
    // the log may be truncated past this replica's checkpoint
    if (this.#isCaughtUp && this.#ledger.shelved.log < this.#terms.current.logBelow)
      this.#ledger.wantsCheckpoint = true
    const changes = this.#ledger.checkpoint(this.#past.position, this.#terms)
    if (changes !== undefined) this.#state.say({ _tag: "Persist", changes })
    if (this.#ledger.asks()) this.#state.say({ _tag: "Continue" })
  }

  /**
   * Handles a log that contradicts the entries already read. Tries another server first, which may have an
   * intact copy. After that, fetches a checkpoint if the log only has a gap, and otherwise halts.
   */
  #complain({ reason, detail, goesOnAt }: Broken): void {
    const mayBeWhole = this.#past.suspect()
    if (mayBeWhole) this.#state.say({ _tag: "Reattach", complaint: this.#haltReport(reason, detail) })
    else if (goesOnAt === undefined) this.#halt(reason, detail)
    // a checkpoint from beyond the gap covers the missing entries
    else this.#lagging = new LaggingReplica((this.#goesOnAt = goesOnAt))
  }

  #rejoin(reason: HaltReport["reason"], detail: string): void {
    this.#isDone = true
    this.#outputs = [{ _tag: "Rejoin", report: this.#haltReport(reason, detail) }]
  }

  #halt(reason: HaltReport["reason"], detail: string): void {
    this.#halted = this.#haltReport(reason, detail)
    this.#state.say({ _tag: "Halt", report: this.#halted })
  }

  #haltReport(reason: HaltReport["reason"], detail: string): HaltReport {
    return { reason, detail, applied: this.#past.seq, chain: this.#past.chain }
  }
}
