import { Diverged, type GroupName, type LockstepError, NoQuorum, type Partition } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { type Attributes, type Context, logs, ROOT_CONTEXT, SeverityNumber } from "@opentelemetry/api"
import { ATTRIBUTES, EVENTS, INSTRUMENTATION_SCOPE } from "../../names.ts"

/**
 * Emits log records for calls that failed because too few replicas voted for the same result. Each traced
 * call gets a record in its own trace. Untraced calls that fail at the same time share a single record.
 */
export class NoQuorumLogger {
  readonly #attributes: Attributes
  /** Whether the replication mode decides calls by voting. */
  readonly #modeVotes: boolean
  /**
   * The error of the most recent untraced call that failed to reach a quorum. `flush()` logs it once for all
   * such calls.
   */
  #untraced: NoQuorum | Diverged | undefined

  constructor(partitionClient: {
    readonly mode: ReplicationMode
    readonly group: GroupName
    readonly partition: Partition
  }) {
    this.#attributes = {
      [ATTRIBUTES.group]: partitionClient.group,
      [ATTRIBUTES.partition]: partitionClient.partition,
    }
    this.#modeVotes = partitionClient.mode.traits.decides === "votes"
  }

  failed(error: LockstepError, context: Context | undefined): void {
    if (!this.#modeVotes || !(error instanceof NoQuorum || error instanceof Diverged)) return
    if (context === undefined) this.#untraced = error
    else this.#emit(error, context)
  }

  /**
   * Emits a single log record for all untraced calls that have failed to reach a quorum since the last flush.
   */
  flush(): void {
    if (this.#untraced === undefined) return
    const error = this.#untraced
    this.#untraced = undefined
    this.#emit(error, ROOT_CONTEXT)
  }

  #emit(error: NoQuorum | Diverged, context: Context): void {
    const { needed, testimonies, missing, message: body } = error
    const counts = new Map<string, number>()
    for (const { seq, digest } of testimonies)
      counts.set(`${seq} ${digest}`, (counts.get(`${seq} ${digest}`) ?? 0) + 1)
    const match = Math.max(0, ...counts.values())
    const seq = failedCommandSeqOf(error)
    const severity = error instanceof NoQuorum ? SeverityNumber.WARN : SeverityNumber.ERROR
    logs.getLogger(INSTRUMENTATION_SCOPE).emit({
      eventName: EVENTS.noQuorum,
      severityNumber: severity,
      severityText: SeverityNumber[severity],
      body,
      attributes: {
        ...this.#attributes,
        [ATTRIBUTES.errorType]: error._tag,
        [ATTRIBUTES.quorumRequired]: needed,
        [ATTRIBUTES.votesMatch]: match,
        [ATTRIBUTES.votesDissent]: testimonies.length - match,
        [ATTRIBUTES.votesMissing]: missing.length,
        ...(seq !== undefined && { [ATTRIBUTES.logSeq]: seq }),
      },
      context,
    })
  }
}

/** Returns the log position of a failed command, or undefined if none was reported. */
export function failedCommandSeqOf(error: NoQuorum | Diverged): number | undefined {
  return error instanceof NoQuorum ? error.seq : error.testimonies[0]?.seq
}
