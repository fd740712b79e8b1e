import { type ByteWriter, readerOf, writeRefusedOutcome } from "@lockstep/core"
import type { CallerIdentityMode } from "./access.ts"
import { Admission, type CalledMethod, Refusal } from "./admission.ts"
import type { ActorKeyAndArguments } from "./call.ts"
import { CallRunner } from "./call-runner.ts"
import type { CommandPosition } from "./context.ts"
import { ActorMethodInvoker } from "./invoker.ts"
import type { Membrane } from "./membrane.ts"
import { tryReadOnly } from "./read-only-view.ts"
import { ResidentActor } from "./resident-actor.ts"

/** A query that reads more values than this is faster on the actor itself, in spite of the log. */
const VIEW_READS_MAX = 20_000

/** The place of a query between two log entries. It has neither a time nor a seed for random numbers. */
export type QueryPosition = Omit<CommandPosition, "nowMs" | "index">

/**
 * Runs a state machine's queries outside the log. Only some replicas may run one, and each at another position, so it
 * must leave no trace in the state.
 */
export class QueryRunner {
  readonly #admission: Admission
  /** Its errors are not reported, because the view may have caused them. A real one occurs again in the log. */
  readonly #invoker: ActorMethodInvoker
  readonly #runner: CallRunner

  constructor(callers: CallerIdentityMode | undefined) {
    this.#admission = new Admission({ callers, guardsSchemas: true, supportsKeys: false })
    this.#invoker = new ActorMethodInvoker(this.#admission, callers)
    this.#runner = new CallRunner(this.#invoker, { definitions: new Map(), determinism: "guarded" })
  }

  /** `stored` is undefined for a new actor. Returns false if the query needs the log; discard its outcome then. */
  run(
    writer: ByteWriter,
    target: CalledMethod & { readonly residents: Map<string, ResidentActor> },
    call: ActorKeyAndArguments,
    at: QueryPosition,
    stored: object | undefined,
  ): boolean {
    const position = new UnloggedPosition(at)
    const args = this.#admission.read(target, readerOf(call), position)
    if (args instanceof Refusal) return refuse(writer, args)
    if (!Array.isArray(args)) return false
    const refusal = this.#admission.decide(target, args, stored, undefined, position)
    if (refusal instanceof Refusal) return !position.needsEntry && refuse(writer, refusal)
    const actor = stored ?? this.#runner.create(writer, target, call.key, position)?.actor
    const read = (view: object, membrane: Membrane): boolean =>
      this.#invoker.runOnView(
        membrane,
        writer,
        target,
        new ResidentActor(target.residents, call.key, view),
        args,
        position,
      )
    const ended = actor && tryReadOnly(target.definition, actor, read, VIEW_READS_MAX)
    return this.#invoker.takeUncaught().length === 0 && ended?.value === true && !position.needsEntry
  }
}

function refuse(writer: ByteWriter, { reason, detail }: Refusal): true {
  writeRefusedOutcome(writer, reason, detail)
  return true
}

/** Notices a query that asks for the time or for a random number. The time of an idle log stands still. */
class UnloggedPosition implements CommandPosition {
  needsEntry = false
  readonly log: string
  readonly seq: number
  readonly caller: string
  readonly session: number
  readonly number: number
  readonly observer: CommandPosition["observer"]

  constructor(at: QueryPosition) {
    this.log = at.log
    this.seq = at.seq
    this.caller = at.caller
    this.session = at.session
    this.number = at.number
    this.observer = at.observer
  }

  get nowMs(): number {
    return this.#abort()
  }

  get index(): number {
    return this.#abort()
  }

  #abort(): never {
    this.needsEntry = true
    throw NEEDS_ENTRY
  }
}

const NEEDS_ENTRY = new TypeError("the time and random numbers come from a log entry")
