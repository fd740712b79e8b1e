import {
  type EffectAttempt,
  encodeSettled,
  OUTBOX_CLASS,
  parseRunId,
  RUN_CANCEL_METHOD,
  RUN_STATUS_METHOD,
  type RunStatus,
  type RunStep,
} from "@lockstep/actor"
import { ActorError, digest, ReplicaId, type ValueForm } from "@lockstep/core"
import { encodeMessagingEntry, type RunAction } from "@lockstep/replication"
import { expect, onTestFinished } from "vitest"
import type { EffectReport } from "../../src/outbox/open-effect.ts"
import { stepsOf } from "../../src/messaging/workflow/run-status.ts"
import type { Run } from "../../src/outbox/runs.ts"
import type { EffectInput, EffectOutput } from "../../src/protocol/effects.ts"
import { value } from "../harness/call.ts"
import type { Node } from "../harness/node.ts"
import { World } from "../messaging/world.ts"
import { type Body, flowOf, type FlowOptions } from "./flow.ts"

/** An attempt of an effect. It runs until the test ends it. */
export interface Attempt {
  readonly replica: ReplicaId
  readonly id: string
  readonly name: string
  readonly attempt: number
  readonly effect: (attempt: EffectAttempt) => unknown
  isAborted: boolean
  /** Calls the effect's function, or the given one, and tells the replica its outcome. */
  readonly end: (effect?: (attempt: EffectAttempt) => unknown) => void
}

const CHECKED = ReplicaId("r1")

/**
 * A world whose near group has workflows. Its replica r1 is `"checked"`, and so replays a run before each input,
 * while the others keep their generators. All must have the same state after each test, and again after a restart.
 */
export class FlowWorld extends World {
  readonly attempts: Array<Attempt> = []
  #buildCount = 0

  constructor(
    bodies: Readonly<Record<string, Body>>,
    options: FlowOptions & { isFarEnabled?: boolean } = {},
  ) {
    const { isFarEnabled = true, ...flowOptions } = options
    super(flowOf(bodies, flowOptions))
    const { near, far } = this
    const carryOut = near.carryOut.bind(near)
    near.carryOut = (node, output) =>
      output._tag === "RunEffect" || output._tag === "AbortEffect"
        ? this.#handle(node, output)
        : carryOut(node, output)
    near.node(CHECKED).options = { determinism: "checked" }
    near.start(CHECKED)
    if (isFarEnabled) far.change({ _tag: "EnableWorkflows" })
    onTestFinished(() => this.expectAgreement())
  }

  /** Starts a run, delivers everything that follows, and returns the run's id. */
  start(name = "main", key = "a", argument: unknown = null): string {
    return this.call("go", key, name, argument) as string
  }

  /** Calls a method of `Flow`, delivers everything that follows, and returns the result. */
  call(member: string, key: string, ...args: ReadonlyArray<unknown>): unknown {
    const call = this.near.call(member, key, ...args)
    this.run()
    return value(call)
  }

  /** The status on which the replicas vote. Reading it appends an entry. */
  status(id: string): RunStatus {
    return this.call(RUN_STATUS_METHOD.name, parseRunId(id)?.key ?? "", tokenOf(id)) as RunStatus
  }

  cancel(id: string): RunStatus {
    return this.call(RUN_CANCEL_METHOD.name, parseRunId(id)?.key ?? "", tokenOf(id)) as RunStatus
  }

  /** The result of a run that must have completed. */
  result(id: string): unknown {
    const status = this.status(id)
    expect(status).toMatchObject({ state: "completed" })
    return status.result
  }

  /** The row of a run. Reading it appends no entry. */
  row(id: string): Run {
    const run = this.near.outbox.runs.get(tokenOf(id))
    if (run === undefined) throw new Error(`no run ${id}`)
    return run
  }

  steps(id: string): ReadonlyArray<RunStep> {
    return stepsOf(this.row(id))
  }

  notes(key = "a"): unknown {
    return this.call("read", key)
  }

  /** The latest attempt of an effect. */
  attempt(name: string): Attempt {
    const attempt = this.attempts.findLast((one) => one.name === name)
    if (attempt === undefined) throw new Error(`the effect ${name} has not begun`)
    return attempt
  }

  /** Appends a `Results` entry about the first step of a run, unless the report names another. */
  report(source: string, id: string, report: Partial<EffectReport>): void {
    const outcome = encodeSettled({ value: "reported" })
    const reports = [{ token: tokenOf(id), step: 1, attempt: 1, kind: "final" as const, outcome, ...report }]
    this.near.put(encodeMessagingEntry({ _tag: "Results", reports }), source)
    this.run()
  }

  /** Restarts all replicas from a checkpoint, so that each rebuilds its generators from the rows. */
  restart(bodies?: Readonly<Record<string, Body>>, options?: FlowOptions): void {
    const { near } = this
    for (let i = 0; i < 8; i++) this.call("set", "filler", i)
    const build = bodies && { actors: [flowOf(bodies, options)] }
    for (const replica of near.names) near.restart(replica, build)
    this.run()
  }

  /** Restarts the replicas one by one with a new build, which the log then activates. */
  deploy(bodies: Readonly<Record<string, Body>>, options?: FlowOptions): void {
    const { near } = this
    const [actors, code] = [[flowOf(bodies, options)], digest(`build ${++this.#buildCount}`)]
    const classes = new Map([[OUTBOX_CLASS.type, { version: OUTBOX_CLASS.version, fields: [] }]])
    for (const replica of near.names) {
      const node = near.node(replica)
      node.options = { ...node.options, build: { digest: code, code, classes, parts: new Map() } }
      near.start(replica, { actors })
      this.run()
    }
  }

  /** Applies an operator's action to runs, and delivers everything that follows. */
  act(action: RunAction, ...ids: ReadonlyArray<string>): void {
    this.near.change({ _tag: "Runs", action, tokens: ids.map(tokenOf) })
    this.run()
  }

  /** Restarts all replicas from a checkpoint, to execute the following entries under these rules. */
  useRules(semantics: number): void {
    const { near } = this
    if (near.outbox.runs.size > 0) for (let i = 0; i < 8; i++) this.call("set", "filler", i)
    for (const replica of near.names) {
      const node = near.node(replica)
      node.options = { ...node.options, semantics }
      near.start(replica)
    }
    this.run()
  }

  expectAgreement(): void {
    const { near, far } = this
    const states = (): ReadonlyArray<string> =>
      near.names.map((replica) => {
        const { status } = near.replica(replica)
        return `${status.stateDigest()} ${status.messaging?.().outbox.digest()}`
      })
    this.run()
    expect(new Set(states()).size).toBe(1)
    near.start(ReplicaId("r2"))
    expect(new Set(states()).size).toBe(1)
    expect([...near.seen.halts, ...near.seen.dissents, ...far.seen.halts]).toEqual([])
  }

  #handle(node: Node, output: EffectOutput): void {
    const { name: replica, protocol } = node
    const { id } = output
    if (output._tag === "AbortEffect") {
      for (const one of this.attempts) if (one.id === id && one.replica === replica) one.isAborted = true
      return
    }
    const { name, attempt } = output
    const end = (effect = output.effect): void => {
      const ending = outcomeOf(() => effect({ id, attempt } as EffectAttempt), output.form)
      if (node.protocol === protocol) node.step({ _tag: "EffectEnded", id, ...ending })
      this.run()
    }
    this.attempts.push({ replica, id, name, attempt, effect: output.effect, isAborted: false, end })
  }
}

export function tokenOf(id: string): string {
  return parseRunId(id)?.token ?? ""
}

/** An effect that fails, and may be attempted again. */
export function outage(): never {
  throw new RangeError("the service is down")
}

function outcomeOf(effect: () => unknown, form?: ValueForm): Omit<EffectInput, "_tag" | "id"> {
  try {
    return { isFinal: true, outcome: encodeSettled({ value: effect() }, undefined, form) }
  } catch (error) {
    const isFinal = error instanceof ActorError
    return {
      isFinal,
      outcome: encodeSettled({ error }, undefined, form),
      exception: isFinal ? undefined : (error as Error),
    }
  }
}
