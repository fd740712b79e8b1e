import { Actors } from "@lockstep/actor"
import { type Answer, type Batch, type Entry, type ReplicaId, SEMANTICS, SessionTable } from "@lockstep/core"
import { authentic } from "../../replica/authentic.ts"
import type { Checkpoint, TransferAnswer } from "../../protocol/checkpoint.ts"
import type { Attached } from "../../protocol/log.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import { Past } from "../../replica/past.ts"
import { Stage } from "../../storage/stage.ts"
import { Build } from "./build.ts"
import { Checkpointer, decodeHeader } from "./checkpoint.ts"
import { Comparison, type MethodFindings } from "./comparison.ts"
import { Execution } from "./execution.ts"
import type { Quorum } from "./stability.ts"
import { type Asked, Transfer } from "./transfer.ts"
import { Turn } from "./turn.ts"

/** Inputs of a `BuildGate`: log entries, checkpoint transfer replies, the voters' votes, and ticks. */
export type GateInput =
  | { readonly _tag: "Attached"; readonly log: Pick<Attached, "lastSeq"> }
  | { readonly _tag: "Entries"; readonly entries: ReadonlyArray<Entry> }
  | { readonly _tag: "Answer"; readonly from: ReplicaId; readonly answer: TransferAnswer }
  | { readonly _tag: "Vote"; readonly from: string; readonly bytes: Uint8Array }
  | { readonly _tag: "Tick" }

/** Outputs of a `BuildGate`. It only reads from peers and the log, and never appends. */
export type GateOutput = Asked | { readonly _tag: "Reattach" }

/** A `BuildGate`'s progress and comparison results. */
export interface GateStatus {
  /** The log position to read from. */
  readonly from: number
  /** Position of the checkpoint that the gate started from; undefined while it is being fetched. */
  readonly checkpoint: number | undefined
  readonly caughtUp: boolean
  /** Number of calls executed. */
  readonly executed: number
  /** Comparison results, keyed by `type.member`. */
  readonly methods: ReadonlyMap<string, MethodFindings>
}

/**
 * Tests a candidate build against one partition of a live group. It executes the log from a certified
 * checkpoint without voting, and compares its results with the voters'.
 */
export class Gate {
  readonly #options: ReplicaOptions
  readonly #votes: number
  readonly #transfer: Transfer
  readonly #stage = new Stage()
  readonly #past: Past
  readonly #own: Machine
  readonly #stated: Machine | undefined
  readonly #comparison: Comparison
  #checkpoint: number | undefined
  #lastSeq = Number.POSITIVE_INFINITY

  /**
   * `options.roster` is the current roster. The log is scanned for attestations from position `from`. Old
   * votes are not stored, but can be recomputed: given the active build's classes in `stated`, the gate
   * executes those too, and compares every entry since the checkpoint.
   */
  constructor(
    options: ReplicaOptions,
    {
      from,
      stated,
      ...quorum
    }: Quorum & { readonly from: number; readonly stated: ReplicaOptions["definitions"] | undefined },
  ) {
    this.#options = options
    this.#votes = quorum.votes
    const [holding, build] = [{ ...quorum, coding: undefined }, new Build(options.definitions)]
    this.#transfer = new Transfer({ ...options, from, holding, build, staged: [] })
    this.#past = new Past(options)
    this.#own = new Machine(options, this.#past)
    this.#stated = stated && new Machine({ ...options, definitions: stated }, this.#past)
    this.#comparison = new Comparison(options, quorum.votes)
  }

  get status(): GateStatus {
    const checkpoint = this.#checkpoint
    return {
      from: checkpoint === undefined ? this.#transfer.from : this.#past.seq + 1,
      checkpoint,
      caughtUp: checkpoint !== undefined && this.#past.seq >= this.#lastSeq,
      executed: this.#own.executed,
      methods: this.#comparison.methods,
    }
  }

  /**
   * Throws WrongBuild if replicas would refuse to start with this build, and Error if the log skips entries.
   */
  step(input: GateInput): ReadonlyArray<GateOutput> {
    const isFetching = this.#checkpoint === undefined
    switch (input._tag) {
      case "Attached":
        this.#lastSeq = input.log.lastSeq
        return []
      case "Entries":
        if (isFetching) this.#transfer.read(input.entries)
        else for (const entry of input.entries) this.#execute(entry)
        return []
      case "Vote":
        this.#comparison.hear(input.from, input.bytes)
        return []
      case "Answer":
        return isFetching ? this.#fetch(input.from, input.answer) : []
      case "Tick":
        return isFetching ? this.#transfer.tick() : []
    }
  }

  #fetch(from: ReplicaId, answer: TransferAnswer): ReadonlyArray<GateOutput> {
    const { staged, asks } = this.#transfer.answered(from, answer)
    if (staged !== undefined) this.#stage.add(staged)
    const { complete } = this.#transfer
    if (complete === undefined) return asks
    this.#restore({ header: complete.header, rows: this.#stage.take(complete) })
    return [{ _tag: "Reattach" }]
  }

  #restore(checkpoint: Checkpoint): void {
    const header = decodeHeader(checkpoint.header)
    // Apply the same build checks as a replica does at startup.
    const turn = new Turn(this.#options, { votes: this.#votes, roster: header.roster, keepsCopies: true })
    turn.restore(header)
    if (this.#stated !== undefined) this.#stated.semantics = turn.semantics
    this.#own.restore(checkpoint)
    this.#stated?.restore(checkpoint)
    this.#past.restore(header)
    this.#checkpoint = header.seq
    this.#lastSeq = Number.POSITIVE_INFINITY
  }

  #execute(entry: Entry): void {
    if (this.#past.follow(entry) !== "next")
      throw new Error(
        `the log skipped from entry ${this.#past.seq} to entry ${entry.seq}; it may have been truncated`,
      )
    const [own, stated] = [this.#own.execute(entry), this.#stated?.execute(entry)]
    if (own === undefined) return
    if (stated === undefined) this.#comparison.executed(own.batch, own.answer, entry.payload.length)
    else this.#comparison.compare(own.batch, own.answer, stated.answer.outcomes)
  }
}

/** The actors and sessions that one build computes from the log. */
class Machine {
  semantics: number = SEMANTICS
  readonly #actors: Actors
  readonly #sessions = new SessionTable()
  readonly #execution: Execution

  constructor(options: ReplicaOptions, past: Past) {
    this.#actors = new Actors(options)
    const state = { log: options.logId, past, actors: this.#actors, sessions: this.#sessions }
    this.#execution = new Execution({ ...state, observer: undefined, stopwatch: undefined })
  }

  get executed(): number {
    return this.#execution.executed
  }

  restore(checkpoint: Checkpoint): void {
    const { sessions } = new Checkpointer().restore(checkpoint, (row) => this.#actors.restore(row))
    this.#sessions.restore(sessions)
  }

  /** Executes an entry. Returns undefined unless it holds a batch that was not executed before. */
  execute(entry: Entry): { readonly batch: Batch; readonly answer: Answer } | undefined {
    const envelope = authentic(entry)
    if (envelope?._tag === "Opening") this.#execution.open(envelope)
    if (envelope?._tag !== "Batch") return undefined
    const before = this.executed
    const answer = this.#execution.admit(envelope, true, this.semantics)
    this.#actors.takeUncaught() // already part of the outcomes
    return answer !== undefined && this.executed > before ? { batch: envelope, answer } : undefined
  }
}
