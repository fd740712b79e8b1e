import type { ActorDefinition, ActorMethod } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type Batch,
  type Entry,
  type ReplicaId,
  SEMANTICS_VERSION,
} from "@lockstep/core"
import type { Checkpoint, TransferReply } from "../../protocol/checkpoint.ts"
import type { LogConnectedInput } from "../../protocol/log.ts"
import { LogCursor } from "../../replica/log-cursor.ts"
import { InMemoryStaging } from "../../storage/in-memory-staging.ts"
import { SchemaTracker } from "./schema-tracker.ts"
import { Checkpointer, decodeCheckpointHeader } from "./checkpoint.ts"
import { OutcomeComparator, type MethodOutcomeComparison } from "./outcome-comparator.ts"
import type { CheckpointQuorum } from "./attestation-tally.ts"
import { type TransferRequestOutput, StateTransfer } from "./state-transfer.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { RecordingActorTable, type RecordedExecutions } from "./recording-actor-table.ts"
import { PartitionState } from "./partition-state.ts"
import { ReadAhead } from "./read-ahead.ts"

/**
 * Inputs of a `CandidateBuildVerifier`: log entries, checkpoint transfer replies, the voters' votes, and
 * ticks.
 */
export type BuildVerifierInput =
  | { readonly _tag: "Attached"; readonly log: Pick<LogConnectedInput, "lastSeq"> }
  | { readonly _tag: "Entries"; readonly entries: ReadonlyArray<Entry> }
  | { readonly _tag: "Answer"; readonly from: ReplicaId; readonly answer: TransferReply }
  | { readonly _tag: "Reply"; readonly from: string; readonly bytes: Uint8Array }
  | { readonly _tag: "Tick" }

/**
 * Outputs of a `CandidateBuildVerifier`: requests for a peer's checkpoint, and requests to reconnect to the
 * log. The verifier never appends to the log.
 */
type BuildVerifierOutput = TransferRequestOutput | { readonly _tag: "Reattach" }

/** A `CandidateBuildVerifier`'s progress and comparison results. */
export interface BuildVerifierStatus {
  /** The log position to read from. */
  readonly from: number
  /**
   * Log position of the checkpoint that the verifier started from. Undefined while the verifier is still
   * fetching the checkpoint.
   */
  readonly checkpoint: number | undefined
  readonly caughtUp: boolean
  /** Number of calls executed. */
  readonly executed: number
  /** Comparison results for each actor method, keyed by `<class name>.<method name>`. */
  readonly methods: ReadonlyMap<string, MethodOutcomeComparison>
}

/**
 * Tests a candidate build (a new version of the application code) against one partition of a live group. The
 * verifier fetches a checkpoint whose digest a quorum of replicas agrees on. It then executes the log from
 * that checkpoint without voting, and compares its own results with the results of the voting replicas.
 */
export class CandidateBuildVerifier {
  readonly #transfer: StateTransfer
  readonly #stage = new InMemoryStaging()
  readonly #cursor: LogCursor
  readonly #own: ShadowState
  readonly #stated: ShadowState | undefined
  readonly #comparison: OutcomeComparator
  #checkpoint: number | undefined
  #lastSeq = Number.POSITIVE_INFINITY
  /** The entries after the checkpoint, until the verifier has read all of them for verdicts. */
  #unexecuted: Array<Entry> | undefined = []

  /**
   * Creates a verifier. `options.roster` is the group's current membership. `from` is the log position at
   * which the search for a checkpoint starts.
   *
   * `stated` optionally holds the actor classes of the build that the group runs now. If `stated` is given,
   * the verifier executes both builds and compares every entry since the checkpoint. Otherwise the verifier
   * can compare only new entries, because the replicas' past votes are not stored. Votes cover only
   * results, so messages, timers and events are compared only with `stated`.
   *
   * `workflows` holds the running build's version of each workflow, by `Class.method`. A run in the log began under
   * that version and keeps it, so the candidate must begin it under the same one.
   */
  constructor(
    options: StateMachineReplicaOptions,
    {
      from,
      stated,
      workflows = {},
      ...quorum
    }: CheckpointQuorum & {
      readonly from: number
      readonly stated: StateMachineReplicaOptions["definitions"] | undefined
      readonly workflows?: Readonly<Record<string, number>> | undefined
    },
  ) {
    const [holding, build] = [{ ...quorum, coding: undefined }, new SchemaTracker(options.definitions)]
    this.#transfer = new StateTransfer({ ...options, from, holding, build, staged: [] })
    this.#cursor = new LogCursor(options)
    const definitions = new Map(
      Array.from(options.definitions, ([type, definition]) => [type, withVersions(definition, workflows)]),
    )
    const setup = { cursor: this.#cursor, votes: quorum.votes }
    this.#own = new ShadowState({ ...options, definitions }, { ...setup, semantics: SEMANTICS_VERSION })
    this.#stated =
      stated && new ShadowState({ ...options, definitions: stated }, { ...setup, semantics: undefined })
    // Count actors only for a comparison with votes, so that the same calls are postponed as at the replicas. In a
    // comparison of two builds, different sizes would postpone different calls, and report false differences.
    if (stated === undefined) this.#own.countActors()
    this.#comparison = new OutcomeComparator(options, quorum.votes)
  }

  get status(): BuildVerifierStatus {
    const checkpoint = this.#checkpoint
    return {
      from: checkpoint === undefined ? this.#transfer.from : this.#cursor.seq + 1,
      checkpoint,
      caughtUp: checkpoint !== undefined && this.#cursor.seq >= this.#lastSeq,
      executed: this.#own.executed,
      methods: this.#comparison.methods,
    }
  }

  /**
   * Handles one input and returns the resulting outputs. Throws WrongBuild if replicas would refuse to start
   * with the candidate build. Throws Error if the log skips entries.
   */
  step(input: BuildVerifierInput): ReadonlyArray<BuildVerifierOutput> {
    const isFetching = this.#checkpoint === undefined
    switch (input._tag) {
      case "Attached":
        this.#lastSeq = input.log.lastSeq
        this.#unexecuted &&= []
        return []
      case "Entries":
        if (isFetching) this.#transfer.read(input.entries)
        else for (const entry of this.#readAhead(input.entries)) this.#execute(entry)
        return []
      case "Reply":
        this.#comparison.handleVote(input.from, input.bytes)
        return []
      case "Answer":
        return isFetching ? this.#fetch(input.from, input.answer) : []
      case "Tick":
        return isFetching ? this.#transfer.tick() : []
    }
  }

  #fetch(from: ReplicaId, answer: TransferReply): ReadonlyArray<BuildVerifierOutput> {
    const { staged, asks } = this.#transfer.handleReply(from, answer)
    if (staged !== undefined) this.#stage.add(staged)
    const { complete } = this.#transfer
    if (complete === undefined) return asks
    this.#restore({ header: complete.header, rows: this.#stage.take(complete) })
    return [{ _tag: "Reattach" }]
  }

  #restore(checkpoint: Checkpoint): void {
    this.#own.restore(checkpoint)
    this.#stated?.restore(checkpoint)
    this.#checkpoint = this.#cursor.seq
    this.#lastSeq = Number.POSITIVE_INFINITY
  }

  /** Returns the entries that may be executed now. A verdict follows the entry that it skips. */
  #readAhead(entries: ReadonlyArray<Entry>): ReadonlyArray<Entry> {
    const held = this.#unexecuted
    if (held === undefined) return entries
    for (const entry of entries) held.push(entry)
    if ((held.at(-1)?.seq ?? 0) < this.#lastSeq) return []
    this.#unexecuted = undefined
    this.#own.expectVerdictsIn(held)
    this.#stated?.expectVerdictsIn(held)
    return held
  }

  #execute(entry: Entry): void {
    if (this.#cursor.follow(entry) !== "next")
      throw new Error(
        `the log skipped from entry ${this.#cursor.seq} to entry ${entry.seq}; the entries in between may have been truncated`,
      )
    const [own, stated] = [this.#own.execute(entry), this.#stated?.execute(entry)]
    const [ours, theirs] = [this.#own.takeExecutions(), this.#stated?.takeExecutions()]
    const both = theirs && { voted: theirs, own: ours }
    if (both !== undefined) this.#comparison.compareHandlers(entry.seq, both)
    if (own === undefined) return
    if (stated === undefined) this.#comparison.executed(own.batch, own.answer, entry.payload.length)
    else this.#comparison.compare(own.batch, own.answer, stated.answer.outcomes, both)
  }
}

function withVersions(
  definition: ActorDefinition,
  versions: Readonly<Record<string, number>>,
): ActorDefinition {
  const changed = [...definition.members].flatMap(([name, member]): Array<[string, ActorMethod]> => {
    const [{ workflow }, version] = [member, versions[`${definition.type}.${name}`]]
    if (workflow === undefined || version === undefined || version === workflow.version) return []
    return [[name, { ...member, workflow: { ...workflow, version } }]]
  })
  return changed.length === 0
    ? definition
    : { ...definition, members: new Map([...definition.members, ...changed]) }
}

/** A copy of the partition's state that one build computes, and that records its executions for the comparison. */
class ShadowState {
  readonly #actors: RecordingActorTable
  readonly #state: PartitionState

  constructor(
    options: StateMachineReplicaOptions,
    {
      cursor,
      votes,
      semantics,
    }: { readonly cursor: LogCursor; readonly votes: number; readonly semantics: number | undefined },
  ) {
    const actors = (this.#actors = new RecordingActorTable(options))
    this.#state = new PartitionState(options, {
      actors,
      cursor,
      votes,
      keepsCopies: true,
      shadow: { semantics },
    })
  }

  get executed(): number {
    return this.#state.execution.executed
  }

  /** Counts the changed actors towards each entry's budget, as replicas do. */
  countActors(): void {
    this.#actors.trackChanges()
  }

  /** Throws WrongBuild if a replica of the candidate build would refuse to start from the checkpoint. */
  restore(checkpoint: Checkpoint): void {
    const header = decodeCheckpointHeader(checkpoint.header)
    this.#state.cutover.restore(header)
    this.#state.schema.adopt(header)
    this.#state.restore(checkpoint, new Checkpointer())
  }

  expectVerdictsIn(entries: ReadonlyArray<Entry>): void {
    const ahead = new ReadAhead(this.#state.readAheadStart)
    ahead.read(entries)
    this.#state.gate.expect(ahead.skipped)
  }

  /** Returns what the last entry has executed. */
  takeExecutions(): RecordedExecutions {
    this.#actors.takeUncaught() // already part of the outcomes
    this.#state.messaging?.outbox.takeChanges() // no checkpoint is taken
    return this.#actors.takeExecutions()
  }

  /** Applies an entry. Returns its batch and result, if it holds a batch that has not been executed before. */
  execute(entry: Entry): { readonly batch: Batch; readonly answer: StoredBatchResult } | undefined {
    const before = this.executed
    const { envelope, result } = this.#state.apply(entry, true, [])
    const isNew = envelope?._tag === "Batch" && result._tag === "Answered" && this.executed > before
    return isNew ? { batch: envelope, answer: result.answer } : undefined
  }
}
