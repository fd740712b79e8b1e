import { type ActorDefinition, defineActor } from "@lockstep/actor"
import {
  Diverged,
  encode,
  encodeIntoSharedBuffer,
  type CommandEffect,
  type LockstepError,
  NoQuorum,
  OutcomeUnknown,
  type ByteSlice,
  sliceOf,
  ActorError,
  type ValueForm,
} from "@lockstep/core"
import type { Reads } from "@lockstep/replication"
import type { SimulatedClientCommand, SimulatedCommandResult, SimulatedClient } from "./client.ts"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"
import type { CallOutput, Workload, WorkloadCall } from "../workloads/workload.ts"
import { bareCopyOf } from "../checkers/value-copies.ts"

/** One simulated call and its outcome as the caller observed it. */
export interface CallRecord {
  readonly id: string
  readonly caller: string
  /** Id of the client that made the call. A client gets a new id each time it restarts. */
  readonly client: string
  readonly call: WorkloadCall
  /** Read consistency of a query, in modes that offer a choice. Undefined for commands. */
  readonly reads: Reads | undefined
  readonly calledAtMs: number
  returnedAtMs: number | undefined
  output: CallOutput | undefined
  /**
   * The call's position in the execution order, as reported to the client. Depending on the replication mode,
   * this is a position in the log or in the primary's sequence of writes.
   */
  seq: number | undefined
  /** All errors that the caller received, including those of retries. */
  readonly errors: Array<LockstepError>
  /** Arrival time of each entry of `errors`. */
  readonly failedAtMs: Array<number>
  /** Whether the call took effect, as far as the caller knows. */
  tookEffect: CommandEffect
}

export interface SimulatedCallerOptions {
  readonly name: string
  readonly client: Pick<SimulatedClient, "invoke" | "retry"> & { readonly id: string }
  readonly workload: Workload
  readonly schedule: EventSchedule
  readonly random: Random
  /** Mean pause between two calls. */
  readonly thinkMs: number
  /**
   * If true, the caller sends only queries and no commands. The client then cannot learn about a failover
   * from a failing command.
   */
  readonly onlyReads?: boolean
  /** Read consistency of the caller's queries, in modes that offer a choice. */
  readonly reads?: Reads
  /** Marks the caller's calls as long-running, like calls that perform external I/O. */
  readonly isLong?: boolean
  /**
   * Returns true if retrying the call may never reveal whether it took effect. The caller does not retry such
   * a call.
   */
  readonly isHopeless?: (record: CallRecord) => boolean
  readonly onRecord: (record: CallRecord) => void
}

/**
 * One thread of a simulated client. Makes calls sequentially, and usually retries a call whose outcome is
 * unknown.
 */
export class SimulatedCaller {
  /** The time at which the pending call was last handed to the client. */
  waitingSinceMs: number | undefined
  readonly #options: SimulatedCallerOptions
  readonly #definition: ActorDefinition
  #count = 0
  #isFinishing = false
  #callsRemaining = Number.POSITIVE_INFINITY
  #stopped = false
  #waiting = false

  constructor(options: SimulatedCallerOptions) {
    this.#options = options
    this.#definition = defineActor(options.workload.actorClass)
  }

  get name(): string {
    return this.#options.name
  }

  /** True once the caller has completed the calls required by `finishAfter`. */
  get isDone(): boolean {
    return this.#callsRemaining <= 0
  }

  /** True while a call is pending, or its retry is due. */
  get isBusy(): boolean {
    return this.#waiting
  }

  start(): void {
    this.#scheduleNextCall(false)
  }

  /**
   * Makes the caller stop after `calls` more calls have returned. Until then, the caller issues its calls
   * without the usual pause between them.
   */
  finishAfter(calls: number): void {
    this.#isFinishing = true
    this.#stopped = false
    this.#callsRemaining = calls
    if (!this.#waiting) this.#call()
  }

  /** Starts no further calls. A pending call still completes. */
  stop(): void {
    this.#stopped = true
  }

  #scheduleNextCall(refused: boolean): void {
    const { schedule, random, thinkMs, name } = this.#options
    // call in bursts sometimes, so that batches contend; back off after a failure
    const pauseMs = refused
      ? 1000
      : this.#isFinishing || random.chance(0.3)
        ? 1
        : random.exponential(thinkMs * 1.4)
    const wasFinishing = this.#isFinishing
    schedule.after(pauseMs, `${name} calls`, () => {
      if (wasFinishing === this.#isFinishing) this.#call()
    })
  }

  #call(): void {
    if (this.#stopped || this.isDone) return
    const { client, schedule, name, onRecord } = this.#options
    const call = this.#next()
    const id = `${name}/${this.#count++}`
    const reads = this.#isQuery(call) ? this.#options.reads : undefined
    const command: SimulatedClientCommand = {
      id,
      type: this.#definition.type,
      ...call,
      args: bytesOfCall(call, this.#definition.values.wire),
      reads,
      isLong: this.#options.isLong === true,
    }
    const record: CallRecord = {
      id,
      caller: name,
      client: client.id,
      call,
      reads,
      calledAtMs: schedule.nowMs,
      returnedAtMs: undefined,
      output: undefined,
      seq: undefined,
      errors: [],
      failedAtMs: [],
      tookEffect: "unknown",
    }
    onRecord(record)
    this.#waiting = true
    this.waitingSinceMs = schedule.nowMs
    client.invoke(command, (settlement) => this.#handleSettlement(record, command, settlement))
  }

  #next(): WorkloadCall {
    const { workload, random, onlyReads } = this.#options
    let call = workload.next(random)
    if (onlyReads !== true) return call
    for (let tries = 0; tries < QUERY_TRIES_MAX && !this.#isQuery(call); tries++) call = workload.next(random)
    return call
  }

  #isQuery({ member }: WorkloadCall): boolean {
    return this.#definition.members.get(member)?.kind === "query"
  }

  #handleSettlement(
    record: CallRecord,
    command: SimulatedClientCommand,
    settlement: SimulatedCommandResult,
  ): void {
    const { client, schedule, random, name, isHopeless } = this.#options
    this.waitingSinceMs = undefined
    if (
      settlement._tag === "Settled" &&
      settlement.outcome._tag === "Refused" &&
      settlement.outcome.reason === "Stuck"
    ) {
      const error = new ActorError({
        code: "Stuck",
        data: null,
        message: settlement.outcome.detail,
        tookEffect: "no",
      })
      return this.#handleSettlement(record, command, { _tag: "Failed", error })
    }
    if (settlement._tag === "Failed") {
      const { error } = settlement
      record.errors.push(error)
      record.failedAtMs.push(schedule.nowMs)
      record.tookEffect = error.tookEffect
      const number = isUndecided(error) && isHopeless?.(record) !== true ? error.command?.number : undefined
      if (number !== undefined && !this.#stopped && record.errors.length < 20 && random.chance(0.8)) {
        const { id } = client
        schedule.after(random.exponential(500), `${name} retries`, () => {
          this.waitingSinceMs = schedule.nowMs
          // the client has restarted, and its new incarnation cannot retry this command
          if (client.id !== id) this.#handleSettlement(record, command, { _tag: "Abandoned" })
          else client.retry(number, command, (retried) => this.#handleSettlement(record, command, retried))
        })
        return
      }
    }
    this.#waiting = false
    if (settlement._tag === "Settled") {
      record.returnedAtMs = schedule.nowMs
      record.seq = settlement.seq
      record.tookEffect = "yes"
      record.output =
        settlement.outcome._tag === "Returned"
          ? { returned: bareCopyOf(settlement.outcome.value) }
          : settlement.outcome._tag === "Threw"
            ? { threw: settlement.outcome.code, data: bareCopyOf(settlement.outcome.data) }
            : { threw: `refused: ${settlement.outcome.reason}: ${settlement.outcome.detail}` }
      const [{ outcome }, { refusals, allowedRefusals }] = [settlement, this.#options.workload]
      const refuses = refusals?.[record.call.member]
      if (outcome._tag === "Refused" && allowedRefusals?.has(outcome.reason) === true)
        record.output = { threw: outcome.reason, data: null }
      else if (refuses !== undefined && outcome._tag === "Refused") record.output = { returned: undefined }
      else if (refuses === "always") record.output = { threw: "no refusal" }
      this.#callsRemaining--
    }
    this.#scheduleNextCall(settlement._tag === "Failed")
  }
}

function bytesOfCall({ args, idempotencyKey: key }: WorkloadCall, form: ValueForm): ByteSlice {
  return key === undefined
    ? encodeIntoSharedBuffer(args, "arguments", form)
    : sliceOf(encode({ args, key }, "call", form))
}

/**
 * Maximum number of random calls that a read-only caller generates while looking for a query. The limit is
 * needed because a workload may have few queries or none.
 */
const QUERY_TRIES_MAX = 50

function isUndecided(error: LockstepError): error is NoQuorum | OutcomeUnknown | Diverged {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}
