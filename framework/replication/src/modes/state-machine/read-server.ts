import { type CommandObserver, commandIdentityOf, isObserved, type ResolvedMethod } from "@lockstep/actor"
import {
  ApproximateLruCache,
  type Batch,
  type StoredBatchResult,
  type BatchCommand,
  ByteWriter,
  commandTraceOf,
  decodeEnvelope,
  isOutdatedClient,
  unlessMalformed,
  writeRefusedOutcome,
} from "@lockstep/core"
import { decode } from "@lockstep/core/codec"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import type { PartitionState } from "./partition-state.ts"
import { READ_SESSION, ReadRequest } from "./read-request.ts"

/** The most requests, and bytes of them, that wait for this replica to reach their position. */
const WAITING_MAX = 1024
const WAITING_BYTES_MAX = 16 * 1024 * 1024
/** The queries after this many bytes of results go to the log, which limits a client's large results. */
const REPLY_BYTES_MAX = 2 * 1024 * 1024
const ANSWERED_BYTES_MAX = 2 * REPLY_BYTES_MAX
const ANSWER_OVERHEAD_BYTES = 4096

interface Read {
  readonly batch: Batch
  readonly atLeast: number
  readonly bytes: number
  /** A read waits for its position until the second tick. */
  ticks: number
}

/** A voter's side of eventual reads. It changes no replicated state. */
export class ReadServer {
  readonly #options: StateMachineReplicaOptions
  readonly #state: PartitionState
  readonly #cursor: LogCursor
  /** Passes on a query's log lines, but not its exceptions. */
  readonly #logger: CommandObserver | undefined
  readonly #outcomes = new ByteWriter(1024)
  /** The latest answers. A client repeats its request when the voter is slow, and must not make it slower still. */
  readonly #answered = new ApproximateLruCache<string, StoredBatchResult>(
    ANSWERED_BYTES_MAX,
    ({ outcomes }) => outcomes.length + ANSWER_OVERHEAD_BYTES,
  )
  #reads: Array<Read> = []

  constructor(options: StateMachineReplicaOptions, state: PartitionState, cursor: LogCursor) {
    const { observer } = options
    this.#options = options
    this.#state = state
    this.#cursor = cursor
    this.#logger = observer && {
      begin: (command) => observer.begin(command),
      runUntraced: (command) => observer.runUntraced(command),
      log: (command, line) => observer.log?.(command, line),
    }
  }

  get isIdle(): boolean {
    return this.#reads.length === 0
  }

  /** Takes a request for the next `serve`. Returns false if it is malformed. */
  receive(bytes: Uint8Array): boolean {
    const request = unlessMalformed(() => decode(ReadRequest, bytes))
    const batch = request && unlessMalformed(() => decodeEnvelope(request.envelope))
    // The signature vouches only for the client of the request.
    if (batch?._tag !== "Batch" || batch.client !== request?.client) return false
    this.#reads.push({ batch, atLeast: request.atLeast, bytes: bytes.length, ticks: 0 })
    return true
  }

  tick(): void {
    for (const read of this.#reads) read.ticks++
  }

  /** Answers from the state at the cursor, if results of that position may leave. Throws Malformed for a damaged row. */
  serve(releasedUpTo: number | undefined, outputs: Array<ReplicaOutput>): void {
    const { seq } = this.#cursor
    let bytes = 0
    for (const read of this.#reads.splice(0)) {
      const { batch } = read
      // Only the log counts calls against a rate limit, and refuses outdated clients.
      const needsLog =
        this.#state.execution.limiter.budgetOfClient(batch.client) !== undefined ||
        isOutdatedClient(batch.client)
      if (releasedUpTo === undefined || seq > releasedUpTo || needsLog) this.#reply(batch, [], outputs)
      else if (seq >= read.atLeast) this.#reply(batch, batch.commands, outputs)
      else if (
        read.ticks < 2 &&
        this.#reads.length < WAITING_MAX &&
        (bytes += read.bytes) < WAITING_BYTES_MAX
      )
        this.#reads.push(read)
      else this.#reply(batch, [], outputs)
    }
  }

  #reply(batch: Batch, queries: Batch["commands"], outputs: Array<ReplicaOutput>): void {
    const [{ voter }, id] = [this.#state, `${batch.client} ${batch.number}`]
    if (!voter.mayVote) return
    const answer = this.#answered.get(id) ?? this.#answer(batch, queries)
    this.#answered.set(id, answer)
    for (const bytes of voter.vote(batch.client, answer, "bytes", undefined))
      outputs.push({ _tag: "Send", to: batch.client, bytes })
  }

  #answer(batch: Batch, queries: Batch["commands"]): StoredBatchResult {
    const [{ actors, cutover, execution }, writer] = [this.#state, this.#outcomes]
    const targets = batch.methods.map(({ type, member }) => actors.find(type, member, cutover.semantics))
    writer.reset()
    for (const [index, query] of queries.entries()) {
      const target = targets[query.method]
      const isOwn = typeof target === "object" && !execution.isForeign(target, query)
      if (isOwn && writer.length < REPLY_BYTES_MAX && this.#admits(target, query))
        this.#run(batch, target, query, batch.number + index)
      else writeRefusedOutcome(writer, "Postponed", "")
    }
    const [{ seq, chain }, { number }] = [this.#cursor, batch]
    return { seq, chain, session: READ_SESSION, number, count: queries.length, outcomes: writer.take() }
  }

  /** A query that has been stuck, in the log or outside it, goes to the log. There the voters refuse or skip it. */
  #admits(
    { definition: { type }, member: { name: member } }: ResolvedMethod,
    { key }: BatchCommand,
  ): boolean {
    const refusal = this.#state.gate.quarantineOf({ type, key, member })
    return (refusal ?? this.#options.watchdog?.reads?.admit(type, key, member)) === undefined
  }

  #run(batch: Batch, target: ResolvedMethod, query: BatchCommand, number: number): void {
    const [{ observer, stopwatch, logId: log }, { seq }, writer] = [
      this.#options,
      this.#cursor,
      this.#outcomes,
    ]
    const position = { log, seq, caller: batch.client, session: READ_SESSION, number, observer: this.#logger }
    const trace = observer && commandTraceOf(batch, query)
    const observation =
      observer !== undefined &&
      isObserved(observer, target.definition.type, query.key, target.member.name, trace, undefined)
        ? observer.begin({
            ...commandIdentityOf(target, query.key, position),
            trace: trace ?? "",
            orderedMs: undefined,
          })
        : undefined
    const [start, lap] = [writer.length, stopwatch?.start()]
    const run = (): boolean => this.#state.actors.query(writer, target, query, position)
    if (observation?.run(run) ?? run())
      lap?.(target.definition.type, target.member, writer.view().subarray(start))
    else {
      writer.truncate(start)
      writeRefusedOutcome(writer, "Postponed", "")
    }
    observation?.end(writer.view().subarray(start))
  }
}
