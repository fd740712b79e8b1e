import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import { type Codec, type CodecValue, list, replica, struct, varint } from "@lockstep/core/codec"
import {
  compareExecutions,
  type Execution,
  includesExecution,
  isSameExecution,
} from "../../protocol/stuck.ts"
import {
  executionCodec,
  REPLICAS_MAX,
  statementFields,
  type VerdictEntry,
  NO_EXECUTION,
} from "./verdict-entries.ts"

const statementCodec = struct({ ...statementFields, at: varint })

/** A replica's latest statement. `at` is its position. */
export type Statement = CodecValue<typeof statementCodec>

/** The state of a tally. It is immutable, so a reader that runs ahead of the replica can share it. */
export interface Verdicts {
  /** One for each replica, oldest first. */
  readonly statements: ReadonlyArray<Statement>
  /** The `Finished` entries that have counted, for the executions that some statement names. */
  readonly claims: ReadonlyArray<{ readonly replica: ReplicaId; readonly execution: Execution }>
  /** The latest verdicts, oldest first. */
  readonly skipped: ReadonlyArray<Execution>
  /** Entries up to this position can no longer be skipped, because a verdict on one has been forgotten. */
  readonly floor: number
}

const NO_VERDICTS: Verdicts = { statements: [], claims: [], skipped: [], floor: 0 }

export const verdictsCodec: Codec<Verdicts> = struct({
  statements: list(statementCodec),
  claims: list(struct({ replica, execution: executionCodec })),
  skipped: list(executionCodec),
  floor: varint,
})

/** A verdict is remembered so that late copies of its entries do not repeat it. */
export const SKIPPED_MAX = 100

/**
 * Decides from the log which executions are skipped. It never looks at what a replica has executed, so it reaches
 * the same verdicts whether it reads with the replica or ahead of it.
 *
 * Without an operator, an execution is skipped once every replica that has been a voter since its entry has a proven
 * statement that stands. No result of that entry has then been accepted: a quorum holds a correct voter, and a correct
 * voter with such a statement has released nothing. Fewer statements are not enough, because a faulty voter may both
 * state and vote.
 */
export class VerdictTally {
  #state: Verdicts

  constructor(state = NO_VERDICTS) {
    this.#state = state
  }

  get state(): Verdicts {
    return this.#state
  }

  /** Counts the entry at position `seq`. Returns the execution that it decides to skip, if any. */
  read(entry: Exclude<VerdictEntry, { _tag: "Lift" }>, seq: number, roster: Roster): Execution | undefined {
    const { execution } = entry
    if (entry._tag === "Stuck" && execution.seq === NO_EXECUTION.seq)
      return void this.#add(entry, seq, roster)
    if (execution.seq >= seq || execution.seq <= this.#state.floor || this.isSkipped(execution))
      return undefined
    if (entry._tag === "Finished") {
      this.#claim(entry.replica, execution, roster)
      return undefined
    }
    if (entry._tag === "Stuck" && !(this.#add(entry, seq, roster) && this.#isUnanimous(execution)))
      return undefined
    const skipped = [...this.#state.skipped, execution]
    const forgotten = skipped.length > SKIPPED_MAX ? skipped.shift() : undefined
    this.#state = { ...this.#state, skipped, floor: Math.max(this.#state.floor, forgotten?.seq ?? 0) }
    return execution
  }

  /** Adds the new voters to those whose statements a verdict needs. */
  reconfigured({ voters }: Roster): void {
    if (this.#state.statements.length === 0) return
    const statements = this.#state.statements.map((statement) =>
      this.stands(statement)
        ? { ...statement, voters: [...new Set([...statement.voters, ...voters])] }
        : statement,
    )
    this.#state = { ...this.#state, statements }
  }

  isSkipped(execution: Execution): boolean {
    return includesExecution(this.#state.skipped, execution)
  }

  /** Whether a statement has been neither voided nor decided. */
  stands({ execution, round }: Statement): boolean {
    const isOpen = execution.seq > this.#state.floor && !this.isSkipped(execution)
    return isOpen && round === this.finishersOf(execution).length
  }

  statementOf(writer: ReplicaId): Statement | undefined {
    return this.#state.statements.find((statement) => statement.replica === writer)
  }

  /** The statements on an execution that stand. */
  statementsOn(execution: Execution): ReadonlyArray<Statement> {
    return this.#state.statements.filter(
      (one) => isSameExecution(one.execution, execution) && this.stands(one),
    )
  }

  /** The latest execution on which `quorum` of the voters have a proven statement that stands. */
  statedBy(quorum: number, { voters }: Roster): Execution | undefined {
    const proven = this.#state.statements.filter(
      (one) => one.isProven && voters.includes(one.replica) && this.stands(one),
    )
    const executions = proven.map(({ execution }) => execution).toSorted(compareExecutions)
    return executions.findLast(
      (one) => executions.filter((other) => isSameExecution(one, other)).length >= quorum,
    )
  }

  /** The voters that claim to have finished an execution. Their number is its current round. */
  finishersOf(execution: Execution): ReadonlyArray<ReplicaId> {
    return this.#state.claims.flatMap((claim) =>
      isSameExecution(claim.execution, execution) ? claim.replica : [],
    )
  }

  /** Returns false if the statement does not count. Any replica may state, because it needs the voters' answer. */
  #add(entry: VerdictEntry & { readonly _tag: "Stuck" }, at: number, roster: Roster): boolean {
    const { replica: writer, incarnation, execution, isProven, epoch, seen } = entry
    if (epoch !== roster.epoch) return false
    // The writer may have finished the entry since it sent a statement that another has overtaken.
    if (seen < (this.statementOf(writer)?.at ?? 0)) return false
    const round = Math.min(entry.round, this.finishersOf(execution).length)
    const voters = [...new Set([...entry.voters, ...roster.voters])]
    const others = this.#state.statements.filter((statement) => statement.replica !== writer)
    const statements = [
      ...others.slice(1 - REPLICAS_MAX),
      { replica: writer, incarnation, execution, round, isProven, voters, at },
    ]
    const claims = this.#state.claims.filter((claim) => isAbout(statements, claim.execution))
    this.#state = { ...this.#state, statements, claims }
    return true
  }

  #isUnanimous(execution: Execution): boolean {
    const standing = this.statementsOn(execution)
    const proven = new Set(standing.filter(({ isProven }) => isProven).map((statement) => statement.replica))
    const needed = standing.flatMap(({ voters }) => voters)
    invariant(standing.length === 0 || needed.length > 0, "every statement names the current voters")
    return standing.length > 0 && needed.every((voter) => proven.has(voter))
  }

  /** Each voter can begin one round, so a faulty voter cannot raise the limit without end. */
  #claim(voter: ReplicaId, execution: Execution, { voters }: Roster): void {
    const { statements, claims } = this.#state
    if (!voters.includes(voter) || !isAbout(statements, execution)) return
    if (this.finishersOf(execution).includes(voter)) return
    this.#state = { ...this.#state, claims: [...claims, { replica: voter, execution }] }
  }
}

function isAbout(statements: ReadonlyArray<Statement>, execution: Execution): boolean {
  return statements.some((statement) => isSameExecution(statement.execution, execution))
}
