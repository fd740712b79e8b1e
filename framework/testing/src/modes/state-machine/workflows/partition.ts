import { parseRunId, RUN_CANCEL_METHOD } from "@lockstep/actor"
import { encodeIntoSharedBuffer, type ReplicaId } from "@lockstep/core"
import {
  awaitsRescue,
  decodeMessagingEntry,
  itemsOf,
  isRunOpen,
  type MessagingView,
  type ReplicaOutput,
  type ReplicaStatus,
  type Run,
  stepsOf,
} from "@lockstep/replication"
import type { EffectRequest } from "../../../workloads/workload.ts"
import type { SimulatedReplicaHooks } from "../../../cluster/replica-environment.ts"
import { Random } from "../../../scheduler/random.ts"
import { LinkedPartition } from "../linked/partition.ts"
import { EffectLiar, FORGERY } from "./effect-liar.ts"
import { withFee } from "./sagas.ts"

const CANCEL_MEAN_MS = 1200

/** A linked partition whose runs are watched, cancelled and lied about. */
export class WorkflowPartition extends LinkedPartition {
  readonly effectLiar = new EffectLiar(this)
  /** The number of attempts that replicas with the right state have started. */
  attempts = 0
  readonly #random = new Random(`runs ${this.world.scenario.seed}`)
  /** The id of each effect by its run and name, and the reverse. */
  readonly #ids = new Map<string, string>()
  readonly #noticed = new Set<string>()

  get runs(): ReadonlyArray<Run> {
    return [...(this.view()?.outbox.runs.unordered() ?? [])].toSorted((a, b) => (a.token < b.token ? -1 : 1))
  }

  override hooksFor(name: ReplicaId, index: number): SimulatedReplicaHooks {
    const hooks = super.hooksFor(name, index)
    const { rollout } = this
    // such a replica rebuilds a generator before every input, while the others keep theirs
    const forgets = index === 0 && this.#random.chance(0.2)
    const withholds = this.isLiar(index) && this.#random.chance(0.2)
    /** The log position at which this protocol instance first had each attempt. */
    let sinceSeq = new Map<string, number>()
    return {
      ...hooks,
      onStart: (header) => {
        sinceSeq = new Map()
        return {
          ...hooks.onStart(header),
          ...(forgets && { determinism: "checked" }),
          ...(rollout && { definitions: withFee(this.builds.definitions[0], rollout.buildOf(index)) }),
        }
      },
      step: (protocol, input, now) => {
        const outputs = hooks.step(protocol, input, now)
        const isNews = input._tag === "Entries" || outputs.some(({ _tag }) => _tag === "RunEffect")
        // A checkpoint brings attempts too, and the first entries after it may lead far beyond its position.
        if (input._tag === "Attached") noteAttempts(protocol.status.messaging?.(), sinceSeq)
        const status = isNews && this.hasRightState(index) ? protocol.status : undefined
        const view = status?.messaging?.()
        if (status !== undefined && view !== undefined) {
          noteAttempts(view, sinceSeq)
          this.#checkRuns(view)
          for (const output of outputs)
            if (output._tag === "RunEffect") this.#checkStart(output, { name, status, view, sinceSeq })
        }
        return withholds ? outputs.filter((output) => !isResults(output)) : outputs
      },
    }
  }

  override schedule(): void {
    super.schedule()
    this.#cancelLater()
  }

  /** Reports the forgeries in a text that must not have counted. */
  checkForgeries(token: string, text: string): void {
    for (const forgery of text.match(FORGERY) ?? [])
      if (this.effectLiar.unassigned.has(forgery))
        this.#report("results come only from assigned runners", `run ${token} has ${forgery}`)
  }

  #checkRuns({ outbox }: MessagingView): void {
    for (const run of outbox.runs.unordered()) {
      const { token, member, state, detail, effects } = run
      const maySuspend =
        member === "dispatch" ? awaitsRescue(run) : member === "lease" && this.rollout !== undefined
      if (state === "suspended" && !maySuspend)
        this.#report("no run is suspended under unchanged code", `${member} ${token}: ${detail}`)
      for (const { step, attempt, error } of effects) {
        const key = attemptKey(token, step, attempt)
        if (error !== "") this.checkForgeries(token, error)
        if (!this.#noticed.has(key)) this.effectLiar.notice(token, step)
        this.#noticed.add(key)
      }
    }
  }

  #checkStart({ id, name, attempt, origin }: EffectRequest, runner: Runner): void {
    const { status, view, sinceSeq } = runner
    const token = parseRunId(origin.run)?.token ?? ""
    const [run, effect] = [view.outbox.runs.get(token), `${name} of ${token}`]
    const steps = run === undefined ? [] : stepsOf(run).filter(({ target }) => target === name)
    const [step] = steps
    const subject = `${runner.name} starts ${effect} at position ${view.position}`
    this.attempts++
    if ((this.#ids.get(effect) ?? id) !== id || (this.#ids.get(id) ?? effect) !== effect)
      this.#report("all attempts of an effect have one id, which no other effect has", `${subject} as ${id}`)
    this.#ids.set(effect, id).set(id, effect)
    if (step === undefined || steps.some(({ endedMs }) => endedMs !== undefined))
      return this.#report("no effect starts after its result", subject)
    if ((sinceSeq.get(attemptKey(token, step.number, attempt)) ?? Infinity) > (view.committed ?? 0))
      this.#report("no effect starts before its step is committed", subject)
    const open = run?.effects.find((one) => one.step === step.number)
    if (open?.phase === "assigned") this.#report("no attempt starts before the log counts it", subject)
    if (open?.runners.at(-1) !== runner.name || !status.caughtUp)
      this.#report("an attempt starts only at its runner, once that has caught up", subject)
  }

  #cancelLater(): void {
    const { world } = this
    world.schedule.after(this.#random.exponential(CANCEL_MEAN_MS), "a caller cancels", () => {
      if (world.healedAtMs > 0) return
      this.#cancelLater()
      const open = this.runs.filter((run) => isRunOpen(run) && run.member !== "lease")
      if (open.length === 0) return
      const { type, key, token } = this.#random.pick(open)
      const call = { type, key, member: RUN_CANCEL_METHOD.name, args: encodeIntoSharedBuffer([token]) }
      world.count("run: cancelled")
      world.clients[0]?.invoke({ id: `cancel/${token}`, ...call }, () => undefined)
    })
  }

  #report(rule: string, detail: string): void {
    this.surroundings.monitor.report(rule, detail)
  }
}

/** A replica at the step in which it starts an attempt. */
interface Runner {
  readonly name: ReplicaId
  readonly status: ReplicaStatus
  readonly view: MessagingView
  readonly sinceSeq: ReadonlyMap<string, number>
}

/** Records the view's position for each attempt that is new in it. */
function noteAttempts(view: MessagingView | undefined, sinceSeq: Map<string, number>): void {
  if (view === undefined) return
  for (const { token, effects } of view.outbox.runs.unordered())
    for (const { step, attempt } of effects) {
      const key = attemptKey(token, step, attempt)
      if (!sinceSeq.has(key)) sinceSeq.set(key, view.position)
    }
}

function attemptKey(token: string, step: number, attempt: number): string {
  return `${token} ${step} ${attempt}`
}

function isResults(output: ReplicaOutput): boolean {
  return (
    output._tag === "Append" &&
    itemsOf(decodeMessagingEntry(output.bytes)).some(({ _tag }) => _tag === "Results")
  )
}
