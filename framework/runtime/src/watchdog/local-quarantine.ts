import { type ActorCall, nameEveryCall, Quarantine } from "@lockstep/actor"
import type { QuarantineStatus } from "@lockstep/replication"
import type { QuarantineFile } from "../storage/quarantine-file.ts"
import type { StuckConditions } from "../storage/stuck-file.ts"
import { memoryBytesMax } from "./usage-meter.ts"
import { CPU_MS_MAX, type Overrun, type WatchdogSettings } from "./watchdog.ts"

/** The name under which a class's constructor is in quarantine. That refuses every method. */
export const CONSTRUCTOR = "constructor"

/**
 * Refuses the user code that has been stuck while only this replica was running it. All partitions of a group share
 * one, so a bug ends the process at most three times in a period: once if its call must first be named, once for the
 * actor, and once for the class.
 */
export class LocalQuarantine {
  /** The code and the limits of this incarnation. */
  readonly conditions: StuckConditions
  /** Undefined without a `dataDir`. */
  readonly #file: QuarantineFile | undefined
  readonly #quarantine: Quarantine
  #counted: Overrun | undefined

  constructor(
    file: QuarantineFile | undefined,
    build: string,
    { cpuMsMax = CPU_MS_MAX }: WatchdogSettings = {},
  ) {
    this.conditions = { build, heapBytesMax: memoryBytesMax(), cpuMsMax: cpuMsMax || Number.MAX_SAFE_INTEGER }
    this.#file = file
    const { methods = [], unnamed } = file?.facts ?? {}
    this.#quarantine = new Quarantine(methods.filter((one) => !this.isOutdated(one)))
    if (unnamed !== undefined && !this.isOutdated(unnamed)) nameEveryCall()
  }

  /** Whether the build has changed or a limit has been raised since, so that another attempt may succeed. */
  isOutdated({ build, cpuMsMax, heapBytesMax }: StuckConditions): boolean {
    const now = this.conditions
    return build !== now.build || cpuMsMax < now.cpuMsMax || heapBytesMax < now.heapBytesMax
  }

  /** Returns the detail of the call's refusal, or undefined if the call may run. */
  refusalOf(call: ActorCall): string | undefined {
    const quarantine = this.#quarantine
    if (quarantine.methods.length === 0) return undefined
    const nowMs = Date.now()
    return quarantine.refusalOf(call, nowMs) ?? quarantine.refusalOf({ ...call, member: CONSTRUCTOR }, nowMs)
  }

  activeAt(nowMs: number): ReadonlyArray<QuarantineStatus> {
    return this.#quarantine.activeAt(nowMs).map(({ type, key, member, strikes, untilMs }) => {
      return { type, key, member, strikes, untilMs, stack: this.#stackOf({ type, member }) }
    })
  }

  /** Counts an overrun once, however many partitions report it. Without a call, the next incarnation names all calls. */
  strike(overrun: Overrun, call: ActorCall | undefined, strikes: number): void {
    if (overrun === this.#counted) return
    this.#counted = overrun
    if (call === undefined) return this.#file?.change({ unnamed: this.conditions })
    const nowMs = Date.now()
    for (let i = 0; i < strikes; i++) this.#quarantine.strike(call, nowMs)
    this.#quarantine.beginPeriods(nowMs)
    const methods = this.#quarantine.methods.map((method) => {
      const isStruck = method.type === call.type && method.member === call.member
      return {
        ...method,
        ...this.conditions,
        stack: isStruck ? overrun.stack : (this.#stackOf(method) ?? ""),
      }
    })
    this.#file?.change({ methods })
  }

  lift(): void {
    if (this.#quarantine.methods.length > 0) this.#file?.change({ methods: [] })
    this.#quarantine.lift()
  }

  /** Applies a `Lift` entry only once, because the replay after each stuck call meets it again. */
  liftAt(logId: string, seq: number): void {
    const { lifts = {} } = this.#file?.facts ?? {}
    if (seq <= (lifts[logId] ?? 0)) return
    this.#quarantine.lift()
    try {
      this.#file?.change({ methods: [], lifts: { ...lifts, [logId]: seq } })
    } catch {
      // A full disk must not stop the partition. The quarantine returns after a restart, until its period ends.
    }
  }

  #stackOf({ type, member }: Omit<ActorCall, "key">): string | undefined {
    return this.#file?.facts.methods.find((one) => one.type === type && one.member === member)?.stack
  }
}
