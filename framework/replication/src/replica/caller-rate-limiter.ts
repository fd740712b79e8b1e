import {
  callerNameOfClientId,
  type GroupRateLimits,
  type RateLimit,
  TokenBucket,
  type TokenBucketLevel,
} from "@lockstep/core"
import type { RateLimitStatus } from "../protocol/status.ts"

/** One limited caller at one replica. */
interface CallerBudget {
  readonly caller: string
  readonly bucket: TokenBucket
  /** Number of calls that this replica has refused. Not part of the replicated state. */
  throttled: number
}

/** The limits and the level of each caller's bucket, as a checkpoint stores them. */
export interface RateLimiterSnapshot extends GroupRateLimits {
  readonly limits: ReadonlyArray<RateLimit & TokenBucketLevel>
}

/** Holds a token bucket for each limited caller of one partition. All clients of a caller share it. */
export class CallerRateLimiter {
  #budgets: ReadonlyMap<string, CallerBudget> = new Map()
  #partitions = 1

  /** Returns the budget of the client's caller, or undefined if that caller has no limit. */
  budgetOfClient(client: string): CallerBudget | undefined {
    return this.#budgets.size === 0 ? undefined : this.#budgets.get(callerNameOfClientId(client) ?? "")
  }

  budgetOfCaller(caller: string): CallerBudget | undefined {
    return this.#budgets.get(caller)
  }

  /** Replaces all limits. A new or changed limit starts with a full bucket. The others keep their level. */
  set({ partitions, limits }: GroupRateLimits, nowMs: number): void {
    this.#replace(partitions, limits, ({ caller, perSecond, burst }) => {
      const { bucket } = this.#budgets.get(caller) ?? {}
      return bucket?.share.perSecond === perSecond && bucket.share.burst === burst
        ? bucket.level
        : { atMs: nowMs }
    })
  }

  /** Undefined if no caller is limited. */
  get snapshot(): RateLimiterSnapshot | undefined {
    if (this.#budgets.size === 0) return undefined
    const limits = Array.from(this.#budgets.values(), (budget) => ({
      ...limitOf(budget),
      ...budget.bucket.level,
    }))
    return { partitions: this.#partitions, limits }
  }

  restore(snapshot: RateLimiterSnapshot | undefined): void {
    this.#replace(snapshot?.partitions ?? 1, snapshot?.limits ?? [], (level) => level)
  }

  readonly status = (): ReadonlyArray<RateLimitStatus> =>
    Array.from(this.#budgets.values(), (budget) => ({ ...limitOf(budget), throttled: budget.throttled }))

  #replace<Limit extends RateLimit>(
    partitions: number,
    limits: ReadonlyArray<Limit>,
    levelOf: (limit: Limit) => ConstructorParameters<typeof TokenBucket>[1],
  ): void {
    const budgets = limits.map((limit): readonly [string, CallerBudget] => {
      const { caller, perSecond, burst } = limit
      const bucket = new TokenBucket({ perSecond, burst, partitions }, levelOf(limit))
      return [caller, { caller, bucket, throttled: this.#budgets.get(caller)?.throttled ?? 0 }]
    })
    this.#partitions = partitions
    this.#budgets = new Map(budgets)
  }
}

function limitOf({ caller, bucket: { share } }: CallerBudget): RateLimit {
  return { caller, perSecond: share.perSecond, burst: share.burst }
}
