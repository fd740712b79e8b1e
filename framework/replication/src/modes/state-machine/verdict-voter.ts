import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import {
  compareExecutions,
  type Execution,
  formatExecution,
  includesExecution,
  isSameExecution,
  type StuckRecord,
  type StuckStatus,
} from "../../protocol/stuck.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import type { ExecutionGate } from "./execution-gate.ts"
import type { PartitionState } from "./partition-state.ts"
import type { ReadAhead } from "./read-ahead.ts"
import type { VerdictSearch } from "./verdict-search.ts"
import { SKIPPED_MAX, type Statement, type VerdictTally } from "./verdict-tally.ts"
import { NO_EXECUTION, REPLICAS_MAX } from "./verdict-entries.ts"

/** An entry that has not appeared in the log is sent again after this many ticks. */
const RETRY_TICKS = 2
const WRITERS_MAX = 16
/** With the position of an acknowledged append, this name stands for the writers of all statements up to there. */
const UP_TO = "up to "

/** No earlier incarnation has released an entry from `from` on, if one of `writers` has the latest statement. */
interface Proof {
  readonly from: number
  readonly writers: ReadonlyArray<string>
}

/**
 * One replica's part in the verdicts: the watchdog's records, its proof, and the entries that it writes. None of this
 * is replicated.
 *
 * A replica with a record does not execute that entry until the log has either skipped the execution, or shown that
 * no proven statement of this replica stands. A replica that has abstained releases nothing until the log has replaced
 * that statement.
 */
export class VerdictVoter {
  readonly #replica: ReplicaId
  readonly #incarnation: string
  readonly #gate: ExecutionGate
  readonly #hasDisk: boolean
  /** In the order of the log, and at most one for each entry. */
  #records: ReadonlyArray<StuckRecord>
  #skipped: ReadonlyArray<Execution>
  /** The stack of the last skipped call of each method. */
  readonly #stacks = new Map<string, string>()
  /** The tick at which each recent entry was sent. */
  readonly #sentAt = new Map<string, number>()
  #ticks = 0
  /** False while a statement of an earlier incarnation, for which there is no record, can still count. */
  #hasWithdrawn: boolean
  /** Whether the abstention on disk is that of an earlier incarnation. */
  #hasOldAbstention: boolean
  /** A larger quorum masks a replica that has lost its disk or has an old copy of it, and so breaks its promise. */
  readonly #isMasked: boolean
  #inherited: ReadonlyArray<Proof> = []
  #acknowledgedFrom = Infinity

  constructor(options: StateMachineReplicaOptions, gate: ExecutionGate, votes: number) {
    const { replica, incarnation = "", watchdog, roster } = options
    this.#isMasked = watchdog === undefined || votes > 1 || roster.voters.length === 1
    this.#hasOldAbstention = watchdog?.hasAbstained === true
    this.#hasWithdrawn = this.#isMasked && !this.#hasOldAbstention
    this.#replica = replica
    this.#incarnation = incarnation
    this.#gate = gate
    this.#hasDisk = watchdog?.records !== undefined
    this.#records = (watchdog?.records ?? []).toSorted(compareExecutions)
    this.#skipped = watchdog?.skipped ?? []
    gate.expect(this.#skipped)
    gate.finishedBefore = this.#records.findLast(({ isOutdated }) => !isOutdated)
    this.#prove(
      [{ seq: 0, ...watchdog }, ...this.#records].flatMap(({ seq, provenFrom, writers = [] }) =>
        provenFrom === undefined ? [] : { from: Math.max(seq, provenFrom), writers },
      ),
    )
    const known = this.#inherited[0]?.writers ?? []
    const common = known.filter((one) => this.#inherited.every(({ writers }) => writers.includes(one)))
    gate.writers = [incarnation, ...common].slice(0, WRITERS_MAX)
  }

  /** An earlier incarnation had ended before this one wrote the entry at `seq`, so it has seen no later entry. */
  appended(seq: number): void {
    if (seq + 1 >= this.#acknowledgedFrom) return
    this.#acknowledgedFrom = seq + 1
    // This incarnation may stop before it has read the latest statement, and so cannot name its writer.
    if (!this.#isMasked) this.#addWriter(`${UP_TO}${seq}`)
    this.#prove(this.#inherited)
  }

  /**
   * Drops the proofs that an old copy of the disk has brought back. With a quorum of one, an incarnation writes a
   * statement before it releases anything, so a proof is outdated if the log has one by an unknown writer. It
   * still holds from its first acknowledged append after that statement.
   */
  checkProofs(tally: VerdictTally): void {
    const own = tally.statementOf(this.#replica)
    if (this.#isMasked || own === undefined || this.#gate.writers.includes(own.incarnation)) return
    this.#addWriter(own.incarnation)
    const unreleasedFrom = own.isProven && tally.stands(own) ? own.execution.seq : Infinity
    this.#prove(
      this.#inherited.map((proof) =>
        proof.writers.includes(own.incarnation)
          ? proof
          : { ...proof, from: Math.max(proof.from, Math.min(unreleasedFrom, acknowledgedAfter(own, proof))) },
      ),
    )
  }

  #addWriter(name: string): void {
    this.#gate.writers = this.#gate.writers.toSpliced(1, 0, name).slice(0, WRITERS_MAX)
  }

  #prove(inherited: ReadonlyArray<Proof>): void {
    this.#inherited = inherited
    const first = Math.min(this.#acknowledgedFrom, ...inherited.map(({ from }) => from))
    this.#gate.provenFrom = first < Infinity ? first : undefined
  }

  tick(): void {
    this.#ticks++
    for (const [name, at] of this.#sentAt) if (this.#ticks - at >= RETRY_TICKS) this.#sentAt.delete(name)
  }

  /** Call it before an entry is executed. Returns the record that forbids this, if there is one. */
  recordBefore(seq: number, outputs: Array<ReplicaOutput>): StuckRecord | undefined {
    if ((this.#records[0]?.seq ?? Infinity) > seq) return undefined
    const record = this.#records.find((one) => one.seq === seq)
    if (record !== undefined && !includesExecution(this.#gate.expectedIn(seq), record)) return record
    this.#forget(seq, outputs)
    if (record === undefined) return undefined
    const [{ index, cause, stack }, target] = [record, `${record.type}/${record.member}`]
    this.#stacks.set(target, stack)
    outputs.push({ _tag: "Report", event: { event: "skipped", target, seq, index, cause } })
    return undefined
  }

  #forget(seq: number, outputs: Array<ReplicaOutput>): void {
    this.#records = this.#records.filter((record) => record.seq > seq)
    const added = this.#gate.expectedIn(seq).filter((one) => !includesExecution(this.#skipped, one))
    this.#skipped = [...this.#skipped, ...added].slice(-SKIPPED_MAX)
    outputs.push({ _tag: "ForgetStuck", seq, skipped: this.#skipped })
  }

  /**
   * Takes the verdicts, claims and certificates that a search has found after `seq`. It may also find a statement of
   * this replica that has no record. The replica must withdraw that before it executes the entry.
   */
  learn({ ahead: { tally, skipped }, finishedUpTo }: VerdictSearch, seq: number): void {
    this.checkProofs(tally)
    this.#gate.expect(skipped)
    if (finishedUpTo >= (this.#gate.finishedBefore?.seq ?? 0))
      this.#gate.finishedBefore = { seq: finishedUpTo + 1, index: 0 }
    this.#gate.claimed = tally.state.claims.map(({ execution }) => execution)
    const own = tally.statementOf(this.#replica)
    if (own === undefined || !own.isProven || !tally.stands(own) || own.execution.seq <= seq) return
    if (this.#records.some((record) => record.seq === own.execution.seq)) return
    const record = { ...UNKNOWN_CALL, ...own.execution, round: own.round }
    this.#records = [...this.#records, record].toSorted(compareExecutions)
  }

  /** Writes this replica's statement on a record. Returns true once the replica may execute the entry. */
  awaitVerdict(record: StuckRecord, ahead: ReadAhead, outputs: Array<ReplicaOutput>): boolean {
    const { tally, roster, voters, seq: seen } = ahead
    this.checkProofs(tally)
    this.#gate.expect(ahead.skipped)
    if (includesExecution(ahead.skipped, record)) return true
    const own = tally.statementOf(this.#replica)
    // The log ignores every statement that this replica has sent before it read its latest one.
    const isCounted = own?.incarnation === this.#incarnation && isSameExecution(own.execution, record)
    this.#hasWithdrawn ||= isCounted
    if (isCounted && tally.stands(own) && !record.isOutdated) return false
    if (isCounted) {
      invariant(
        !own.isProven || !tally.stands(own),
        "a replica executes no entry while its proven statement stands",
      )
      this.#forget(record.seq, outputs)
      return true
    }
    if (!this.#isDue(`stuck ${formatExecution(record)} ${roster.epoch}`)) return false
    const provenFrom = Math.max(record.provenFrom ?? Infinity, this.#gate.provenFrom ?? Infinity)
    const isProven = !record.isOutdated && record.seq >= provenFrom
    outputs.push(this.#statement({ execution: record, round: record.round, isProven, voters }, roster, seen))
    return false
  }

  /**
   * Joins the statements of a quorum, for a replica that does not execute the log. The first correct replica to
   * abstain has thus seen a correct one that is really stuck.
   */
  abstain(state: PartitionState, seen: number, outputs: Array<ReplicaOutput>): void {
    const { verdicts: tally, provenFrom = Infinity } = state
    const { roster, quorum } = state.voter
    const execution = tally.statedBy(quorum, roster)
    if (execution === undefined) return
    const [standing, isProven] = [tally.statementsOn(execution), execution.seq >= provenFrom]
    const own = standing.find(({ replica }) => replica === this.#replica)
    if (own !== undefined && (own.isProven || !isProven)) return
    const voters = [...new Set(standing.flatMap((one) => one.voters))]
    if (!voters.includes(this.#replica) || voters.length > REPLICAS_MAX) return
    const round = tally.finishersOf(execution).length
    if (!this.#isDue(`abstain ${formatExecution(execution)} ${round} ${roster.epoch}`)) return
    if (isProven) {
      this.#hasOldAbstention = false
      outputs.push({ _tag: "Abstain", execution })
    }
    outputs.push(this.#statement({ execution, round, isProven, voters }, roster, seen))
  }

  #statement(
    about: Pick<Statement, "execution" | "round" | "isProven" | "voters">,
    { epoch }: Roster,
    seen: number,
  ): ReplicaOutput {
    const writer = { replica: this.#replica, incarnation: this.#incarnation, epoch, seen }
    return { _tag: "Append", bytes: STATE_MACHINE_ENTRIES.encode("Stuck", { ...writer, ...about }) }
  }

  /** Whether every verdict that rests on a statement of an earlier incarnation precedes the end of `tally`. */
  hasWithdrawn(tally: VerdictTally): boolean {
    return (this.#hasWithdrawn ||= tally.statementOf(this.#replica)?.incarnation === this.#incarnation)
  }

  /** Writes a statement that replaces all earlier ones, unless a record of a later entry will cause one anyway. */
  withdraw(tally: VerdictTally, roster: Roster, seen: number, outputs: Array<ReplicaOutput>): void {
    if (this.hasWithdrawn(tally) || this.#records.some(({ seq }) => seq > seen)) return
    if (!this.#isDue(`withdraw ${roster.epoch} ${tally.statementOf(this.#replica)?.at}`)) return
    outputs.push(
      this.#statement({ execution: NO_EXECUTION, round: 0, isProven: false, voters: [] }, roster, seen),
    )
  }

  /** Deletes an earlier incarnation's abstention from the disk, once the log has replaced it. */
  forgetAbstention(outputs: Array<ReplicaOutput>): void {
    if (!this.#hasOldAbstention || !this.#hasWithdrawn) return
    this.#hasOldAbstention = false
    outputs.push({ _tag: "Abstain", execution: undefined })
  }

  /** Answers the statements on executions before `next`, which this voter has finished. */
  claimFinished(tally: VerdictTally, next: Execution, outputs: Array<ReplicaOutput>): void {
    for (const statement of tally.state.statements) {
      const { execution } = statement
      if (compareExecutions(execution, next) >= 0 || !tally.stands(statement)) continue
      if (this.#gate.anticipates(execution) || tally.finishersOf(execution).includes(this.#replica)) continue
      this.#sendFinished(execution, outputs)
    }
  }

  /** Appends an entry for the sake of its acknowledgement, unless the replica has had one. Call it once per tick. */
  seekProof(outputs: Array<ReplicaOutput>): void {
    if (this.#hasDisk && this.#gate.provenFrom === undefined) this.#sendFinished(NO_EXECUTION, outputs)
  }

  #sendFinished(execution: Execution, outputs: Array<ReplicaOutput>): void {
    if (!this.#isDue(`finished ${formatExecution(execution)}`)) return
    const bytes = STATE_MACHINE_ENTRIES.encode("Finished", { replica: this.#replica, execution })
    outputs.push({ _tag: "Append", bytes })
  }

  #isDue(name: string): boolean {
    if (this.#sentAt.has(name)) return false
    this.#sentAt.set(name, this.#ticks)
    return true
  }

  stackOf({ type, member }: { readonly type: string; readonly member: string }): string | undefined {
    return this.#stacks.get(`${type}/${member}`)
  }
}

/** Returns the position after a proof's first append that follows the statement. No later incarnation has released anything. */
function acknowledgedAfter({ at }: Statement, { writers }: Proof): number {
  const appends = writers.filter((one) => one.startsWith(UP_TO)).map((one) => Number(one.slice(UP_TO.length)))
  return Math.min(...appends.filter((seq) => seq >= at)) + 1
}

const UNKNOWN_CALL = {
  type: "",
  key: "",
  member: "",
  cause: "time",
  stack: "",
  provenFrom: undefined,
  isOutdated: true,
} as const

/** Describes how far the verdict on a record has come. */
export function stuckStatusOf(record: StuckRecord, { tally, voters }: ReadAhead): StuckStatus {
  const { seq, index, type, key, member, cause, stack } = record
  const standing = tally.statementsOn(record)
  return {
    seq,
    index,
    type,
    key,
    member,
    cause,
    stack,
    missing: voters.filter((voter) => !standing.some(({ replica }) => replica === voter)),
    unproven: standing.flatMap(({ replica, isProven }) =>
      isProven || !voters.includes(replica) ? [] : replica,
    ),
    finished: tally.finishersOf(record),
  }
}
