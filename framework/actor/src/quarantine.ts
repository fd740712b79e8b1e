// Replicas vote on the texts and the durations in this file. Change them only with `SEMANTICS_VERSION`.

/** A method of one actor. */
export interface ActorCall {
  readonly type: string
  readonly key: string
  readonly member: string
}

/** Every call passes a gate before any user code runs for it. */
export interface CallGate {
  /** Begins a call. Returns the detail of its refusal, or undefined if it may run. */
  admit(type: string, key: string, member: string): string | undefined
}

/** A method whose calls have been stuck. `key` names the actor of the first of these calls. */
export interface QuarantinedMethod extends ActorCall {
  /** The number of stuck calls. From the second on, the method is refused for all actors of the class. */
  readonly strikes: number
  /** The end of the refusal, in Unix milliseconds. Undefined until the period has begun. */
  readonly untilMs: number | undefined
}

/** A quarantine for all actors of a class, whose period has begun. */
export interface ClassQuarantine extends Omit<QuarantinedMethod, "key"> {
  readonly untilMs: number
}

/** The methods that a partition refuses, because their calls have been stuck. */
export interface QuarantineView {
  /** The results of `refusalOf` change only if this list does. */
  activeAt(nowMs: number): ReadonlyArray<QuarantinedMethod>
  refusalOf(call: ActorCall, nowMs: number): string | undefined
}

/** The period after the first and the second stuck call. Each further one doubles it. */
const PERIOD_MS = 600_000
const PERIOD_MS_MAX = 24 * 3_600_000

/** Refuses the methods whose calls have been stuck, so that retries do not repeat the outage. Reads no clock. */
export class Quarantine {
  /** At most one item for each method. */
  #methods: ReadonlyArray<QuarantinedMethod>

  constructor(methods: ReadonlyArray<QuarantinedMethod> = []) {
    this.#methods = methods
  }

  /** Includes the methods whose period has ended, but whose strikes still count. */
  get methods(): ReadonlyArray<QuarantinedMethod> {
    return this.#methods
  }

  /** Returns the methods that are refused at the given time. */
  activeAt(nowMs: number): ReadonlyArray<QuarantinedMethod> {
    return this.#methods.filter(({ untilMs = Infinity }) => nowMs < untilMs)
  }

  /** Returns the detail of the call's refusal, or undefined if the call may run. */
  refusalOf({ type, key, member }: ActorCall, nowMs: number): string | undefined {
    for (const method of this.#methods) {
      if (method.type !== type || method.member !== member || nowMs >= (method.untilMs ?? Infinity)) continue
      if (method.strikes > 1)
        return `${REFUSED} for all actors of the class, because several of its calls ${STUCK}`
      if (method.key === key) return `${REFUSED} for this actor, because an earlier call ${STUCK}`
    }
    return undefined
  }

  /** Counts a stuck call, and refuses its method from now on. Strikes are forgotten a day after their period. */
  strike({ type, key, member }: ActorCall, nowMs: number): void {
    const recent = this.activeAt(nowMs - PERIOD_MS_MAX)
    const before = recent.find((method) => method.type === type && method.member === member)
    const next = {
      type,
      member,
      key: before?.key ?? key,
      strikes: (before?.strikes ?? 0) + 1,
      untilMs: undefined,
    }
    this.#methods = [...recent.filter((method) => method !== before), next]
  }

  /** Begins the period of each new strike. */
  beginPeriods(nowMs: number): void {
    this.#methods = this.#methods.map((method) => {
      return { ...method, untilMs: method.untilMs ?? nowMs + periodMsOf(method) }
    })
  }

  /** Whether the method has at least these strikes, and is refused at least as long. */
  covers({ type, member, strikes, untilMs }: ClassQuarantine): boolean {
    const own = this.#methods.find((one) => one.type === type && one.member === member)
    return own !== undefined && own.strikes >= strikes && (own.untilMs ?? Infinity) >= untilMs
  }

  /** Takes over a quarantine of other partitions. */
  adopt({ type, member, strikes, untilMs }: ClassQuarantine): void {
    const own = this.#methods.find((one) => one.type === type && one.member === member) ?? {
      type,
      member,
      key: "",
      strikes,
      untilMs,
    }
    const next = {
      ...own,
      strikes: Math.max(own.strikes, strikes),
      untilMs: own.untilMs && Math.max(own.untilMs, untilMs),
    }
    this.#methods = [...this.#methods.filter((one) => one !== own), next]
  }

  /** Forgets the strikes of all methods. */
  lift(): void {
    this.#methods = []
  }
}

/**
 * Returns the quarantines for all actors that follow from the methods of several partitions, and whose period has begun
 * after `sinceMs`. Strikes add up only to two, because the larger counts include each other.
 */
export function classQuarantinesOf(
  methods: ReadonlyArray<QuarantinedMethod>,
  sinceMs: number,
): ReadonlyArray<ClassQuarantine> {
  const begun = methods.flatMap(({ untilMs, ...one }) =>
    untilMs !== undefined && untilMs - periodMsOf(one) > sinceMs ? { ...one, untilMs } : [],
  )
  const byMethod = Map.groupBy(begun, ({ type, member }) => `${type}/${member}`)
  return [...byMethod.values()].flatMap((same) => {
    const latest = same.reduce((a, b) => (b.untilMs > a.untilMs ? b : a))
    const recent = same.filter(({ untilMs }) => untilMs > latest.untilMs - PERIOD_MS_MAX)
    const strikes = Math.max(Math.min(recent.length, 2), ...recent.map((one) => one.strikes))
    return strikes > 1 ? { type: latest.type, member: latest.member, strikes, untilMs: latest.untilMs } : []
  })
}

function periodMsOf({ strikes }: Pick<QuarantinedMethod, "strikes">): number {
  return Math.min(PERIOD_MS * 2 ** Math.max(0, strikes - 2), PERIOD_MS_MAX)
}

const REFUSED = "the method is in quarantine"
const STUCK = "exceeded the limit of time or memory"

/** The detail of the refusal of the stuck call itself. */
export const SKIPPED_DETAIL = `the call ${STUCK}, and was skipped`
