import { type ActorDefinition, type ActorMethod, OUTBOX_CLASS, usesMessaging } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type Batch,
  type Entry,
  type ReplicaId,
  type Schema,
  SEMANTICS_VERSION,
  SessionTable,
} from "@lockstep/core"
import { decodeAuthenticatedEnvelope } from "../../replica/authentic-envelope.ts"
import type { Checkpoint, TransferReply } from "../../protocol/checkpoint.ts"
import type { LogConnectedInput } from "../../protocol/log.ts"
import { LogCursor } from "../../replica/log-cursor.ts"
import { InMemoryStaging } from "../../storage/in-memory-staging.ts"
import { SchemaTracker } from "./schema-tracker.ts"
import { Checkpointer, decodeCheckpointHeader } from "./checkpoint.ts"
import { OutcomeComparator, type MethodOutcomeComparison } from "./outcome-comparator.ts"
import { BatchExecutor } from "./batch-executor.ts"
import type { CheckpointQuorum } from "./attestation-tally.ts"
import { type TransferRequestOutput, StateTransfer } from "./state-transfer.ts"
import { BuildCutover } from "./build-cutover.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { StateMachineMessaging } from "./messaging.ts"
import { RecordingActorTable, type RecordedExecutions } from "./recording-actor-table.ts"
import { Voter } from "./voter.ts"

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
export type BuildVerifierOutput = TransferRequestOutput | { readonly _tag: "Reattach" }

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
  readonly #options: StateMachineReplicaOptions
  readonly #votes: number
  readonly #transfer: StateTransfer
  readonly #stage = new InMemoryStaging()
  readonly #cursor: LogCursor
  readonly #own: ShadowState
  readonly #stated: ShadowState | undefined
  readonly #comparison: OutcomeComparator
  #checkpoint: number | undefined
  #lastSeq = Number.POSITIVE_INFINITY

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
    this.#options = options
    this.#votes = quorum.votes
    const [holding, build] = [{ ...quorum, coding: undefined }, new SchemaTracker(options.definitions)]
    this.#transfer = new StateTransfer({ ...options, from, holding, build, staged: [] })
    this.#cursor = new LogCursor(options)
    const definitions = new Map(
      Array.from(options.definitions, ([type, definition]) => [type, withVersions(definition, workflows)]),
    )
    this.#own = new ShadowState({ ...options, definitions }, this.#cursor, quorum.votes)
    this.#stated = stated && new ShadowState({ ...options, definitions: stated }, this.#cursor, quorum.votes)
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
        return []
      case "Entries":
        if (isFetching) this.#transfer.read(input.entries)
        else for (const entry of input.entries) this.#execute(entry)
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
    const header = decodeCheckpointHeader(checkpoint.header)
    // Apply the same build checks as a replica does at startup.
    const cutover = new BuildCutover(this.#options, {
      votes: this.#votes,
      roster: header.roster,
      keepsCopies: true,
    })
    cutover.restore(header)
    if (this.#stated !== undefined) this.#stated.semantics = cutover.semantics
    this.#own.restore(checkpoint)
    this.#stated?.restore(checkpoint)
    this.#cursor.restore(header)
    this.#checkpoint = header.seq
    this.#lastSeq = Number.POSITIVE_INFINITY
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

/**
 * A private copy of the actors and client sessions, computed by executing the log with one build (code
 * version). The verifier uses the copy only to compare results.
 */
class ShadowState {
  semantics: number = SEMANTICS_VERSION
  readonly #actors: RecordingActorTable
  readonly #voter: Voter
  readonly #messaging: StateMachineMessaging | undefined
  readonly #sessions = new SessionTable()
  readonly #execution: BatchExecutor
  #schema: Schema = { number: 0, versions: new Map() }

  constructor(options: StateMachineReplicaOptions, past: LogCursor, votes: number) {
    const [actors, voter] = [new RecordingActorTable(options), new Voter(options, votes)]
    this.#actors = actors
    this.#voter = voter
    if (usesMessaging(options.definitions))
      this.#messaging = new StateMachineMessaging(options, {
        actors,
        cursor: past,
        voter,
        semantics: () => this.semantics,
      })
    const state = {
      log: options.logId,
      past,
      actors,
      sessions: this.#sessions,
      outbox: this.#messaging?.outbox,
    }
    this.#execution = new BatchExecutor({ ...state, observer: undefined, stopwatch: undefined })
  }

  get executed(): number {
    return this.#execution.executed
  }

  restore(checkpoint: Checkpoint): void {
    const outbox = this.#messaging?.outbox
    const { header, sessions } = new Checkpointer().restore(checkpoint, (row) =>
      row.type === OUTBOX_CLASS.type && outbox !== undefined
        ? outbox.load(row.key, row.bytes)
        : this.#actors.restore(row),
    )
    this.#voter.restore(header.roster)
    this.#sessions.restore(sessions)
    this.#schema = header.schema
    this.#execution.limiter.restore(header.rateLimits)
  }

  /** Returns what the last entry has executed. */
  takeExecutions(): RecordedExecutions {
    this.#actors.takeUncaught() // already part of the outcomes
    this.#messaging?.outbox.takeChanges() // no checkpoint is taken
    return this.#actors.takeExecutions()
  }

  /**
   * Executes a log entry. Returns the batch and its result if the entry holds a batch that has not been
   * executed before. Otherwise returns undefined.
   */
  execute(entry: Entry): { readonly batch: Batch; readonly answer: StoredBatchResult } | undefined {
    const envelope = decodeAuthenticatedEnvelope(entry)
    if (envelope?._tag === "Opening") this.#execution.open(envelope)
    if (envelope?._tag === "RateLimits") this.#execution.setRateLimits(envelope, entry.source, this.#schema)
    if (envelope?._tag === "Reconfiguration" && this.#voter.follow(envelope.roster, entry.source))
      this.#messaging?.outbox.reconfigured()
    if (envelope?._tag === "ModeSpecificEntry")
      this.#messaging?.applyEntry({ envelope, source: entry.source, isReplayed: true }, [])
    if (envelope?._tag !== "Batch") return undefined
    const before = this.executed
    this.#messaging?.beginEntry(true)
    const answer = this.#execution.admit(envelope, true, this.semantics)
    this.#messaging?.endEntry(true, [])
    return answer !== undefined && this.executed > before ? { batch: envelope, answer } : undefined
  }
}
