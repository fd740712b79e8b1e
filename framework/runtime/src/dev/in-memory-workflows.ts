import type { ActorDefinition, ActorTable, Injector } from "@lockstep/actor"
import { ReplicaId, SEMANTICS_VERSION, printableLines } from "@lockstep/core"
import {
  type EffectReport,
  EffectScheduler,
  type TransactionalOutbox,
  WorkflowEngine,
} from "@lockstep/replication"
import { type AttemptObservation, type EffectRequest, EffectRunner } from "../effects/effect-runner.ts"
import { formatError } from "../reports/host-event.ts"
import { PRINTING_OBSERVER } from "./actor-log-printer.ts"
import { describeFailedAttempt } from "./messaging-notices.ts"
import { nextStopMsOf } from "./run-stops.ts"
import type { SkippedTime } from "../timing/clock-offsets.ts"
import { realTime } from "../timing/real-time.ts"

interface InMemoryWorkflowsOptions {
  readonly outbox: TransactionalOutbox
  readonly actors: ActorTable
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly injector: Injector
  readonly clock: () => number
  readonly skipped: SkippedTime
  /** Called when an attempt has ended. */
  readonly onWork: () => void
}

const REPLICA = ReplicaId("r0")
/** A clock that gains more than this on the real time between two readings has been moved by a test. */
const JUMP_MS = 5

/** The runs of an in-memory client, with the engine of a replica that is the only voter. */
export class InMemoryWorkflows {
  readonly engine: WorkflowEngine
  readonly #options: InMemoryWorkflowsOptions
  readonly #scheduler: EffectScheduler
  readonly #runner: EffectRunner
  #runningCount = 0
  #seq = 0
  #nowMs = 0
  /** The last reading of the clock, minus the real time of that reading. */
  #skewMs = Infinity
  /** True from a jump of the clock until the runs have reached its time. */
  #isBehind = false

  constructor(options: InMemoryWorkflowsOptions) {
    const { outbox, injector } = options
    const code = { ...options, group: outbox.address.group }
    this.#options = options
    this.engine = new WorkflowEngine({
      ...code,
      callers: "named",
      determinism: "checked",
      voters: () => [REPLICA],
    })
    this.#scheduler = new EffectScheduler(outbox.runs, code, REPLICA)
    this.#runner = new EffectRunner({
      injector,
      observe: printingObservationOf,
      onStray: ({ error }) => void process.stderr.write(printableLines(`${formatError(error)}\n`)),
    })
  }

  /**
   * Returns the time, which never goes back. After a jump of the clock, the time follows it from stop to stop, and
   * stands still while a handler or an effect runs.
   */
  now(): number {
    const { outbox, clock, skipped } = this.#options
    // The real time is read before and after, so that a pause of this process cannot pass for a jump.
    const [beforeMs, clockMs, afterMs] = [realTime.performance.now(), clock(), realTime.performance.now()]
    const hasJumped = outbox.runs.openCount > 0 && clockMs - afterMs > this.#skewMs + JUMP_MS
    // The time stands still during an effect, so a run can end within the jump and at its very start.
    if (hasJumped) skipped.add(this.#nowMs + (this.#runningCount > 0 ? 0 : 1), clockMs)
    this.#isBehind = hasJumped || (this.#isBehind && outbox.runs.openCount > 0)
    this.#skewMs = clockMs - beforeMs
    if (this.#isBehind && (this.#runningCount > 0 || outbox.inboxSize > 0)) return this.#nowMs
    const stopMs = this.#isBehind ? nextStopMsOf(outbox) : Infinity
    this.#isBehind = stopMs <= clockMs
    return (this.#nowMs = Math.max(this.#nowMs, Math.min(clockMs, stopMs)))
  }

  /** Starts a step, and wakes the runs that are due. */
  begin(nowMs: number): void {
    this.engine.begin({ seq: ++this.#seq, nowMs, semantics: SEMANTICS_VERSION, observer: PRINTING_OBSERVER })
  }

  /** Ends a step: records the attempts that have ended, and starts those that are due. */
  end(): void {
    for (let reports = this.#poll(); reports.length > 0; reports = this.#poll()) {
      this.engine.applyReports(REPLICA, reports)
      this.#scheduler.reportsApplied(reports)
    }
    for (const { target, error } of this.#options.actors.takeUncaught())
      process.stderr.write(printableLines(`${target} threw: ${formatError(error)}\n`))
  }

  close(): void {
    this.#scheduler.close()
    this.#runner.close()
  }

  #poll(): ReadonlyArray<EffectReport> {
    let proposed: ReadonlyArray<EffectReport> = []
    this.#scheduler.poll({
      nowMs: realTime.performance.now(),
      position: this.#seq,
      committed: this.#seq,
      // The signal's listeners may call the client, so they must not run inside a step.
      emit: (output) =>
        output._tag === "RunEffect"
          ? this.#run(output)
          : realTime.queueMicrotask(() => this.#runner.abort(output.id)),
      hasRoom: () => true,
      propose: ({ reports }) => void (proposed = reports),
    })
    return proposed
  }

  #run(request: EffectRequest): void {
    this.#runningCount++
    this.#runner.run(request, (ended) => {
      this.#scheduler.handle(ended)
      this.#options.onWork() // while the attempt still counts as running, so that its result has the same time
      this.#runningCount--
      this.#options.onWork()
    })
  }
}

function printingObservationOf({ id, name: effect, attempt, origin }: EffectRequest): AttemptObservation {
  return {
    run: (call) => call(),
    log: (line) => PRINTING_OBSERVER.log?.({ ...origin, seq: 0, id, client: "" }, line),
    end(ending) {
      if (ending.kind !== "failed") return
      const failed = { target: `${origin.type}/${origin.member}`, effect, attempt }
      process.stderr.write(
        printableLines(`${describeFailedAttempt({ ...failed, error: formatError(ending.error) })}\n`),
      )
    },
  }
}
