import { type ByteWriter, Unsupported, writeRefused } from "@lockstep/core"
import type { Callers } from "./access.ts"
import type { ActorDefinition, Member } from "./actor-class.ts"
import { readArguments, takesContext } from "./argument-bytes.ts"
import type { Issued } from "./call.ts"
import { CommandContext, type Position } from "./context.ts"
import { guard } from "./guard.ts"
import { argumentsOf } from "./idempotency.ts"
import { RESULT_BYTES_MAX, writeOutcome, writeThrown, writeTooLarge } from "./outcome.ts"
import { ignore, isThenable } from "./promise.ts"
import { callMethod } from "./remade.ts"
import type { Resident } from "./resident.ts"
import { revive, stateOf } from "./row.ts"
import { enforceArguments } from "./validation/enforcement.ts"

/** A method to call, and the version of the execution rules that applies. */
export interface Method {
  readonly definition: ActorDefinition
  readonly member: Member
  /** True if the entry is executed under `LEGACY_SEMANTICS_VERSION`. */
  readonly isLegacy: boolean
}

/** An error other than ActorError that an actor threw, most likely a bug. Reported in the operator's log. */
export interface UncaughtError {
  readonly target: string
  readonly seq: number
  readonly error: unknown
}

/** Calls methods under the determinism guard, and writes their outcomes. */
export class Invoker {
  readonly #context: CommandContext
  #running: Method | undefined
  /** Describes the running command. One closure is shared by all commands. */
  readonly #where = (): string => {
    const { definition, member } = this.#running as Method // only called during a command
    const { key, seq } = this.#context
    return `${definition.type}(${JSON.stringify(key)}).${member.name} at ${seq}`
  }
  #uncaught: Array<UncaughtError> = []

  constructor(callers: Callers | undefined) {
    this.#context = new CommandContext(callers)
  }

  /**
   * Validates the arguments and fills in defaults in place. Returns the reason to refuse the call, if any.
   */
  validate({ member, isLegacy }: Method, args: Array<unknown>): string | undefined {
    if (isLegacy) return undefined
    if (member.args === undefined) return enforceArguments(member, args)
    guard.enter(inSchema)
    const problem = enforceArguments(member, args)
    guard.leave()
    return problem
  }

  /** Runs the method with validated arguments. */
  run(
    writer: ByteWriter,
    method: Method,
    resident: Resident,
    args: Array<unknown>,
    position: Position,
  ): void {
    const start = writer.length
    this.#call(writer, method, resident, args, position)
    const size = writer.length - start
    if (size <= RESULT_BYTES_MAX) return
    writer.truncate(start)
    writeTooLarge(writer, size)
  }

  /** Reruns a call that has run before, without reporting its spans and errors again. */
  runAgain(
    writer: ByteWriter,
    method: Method,
    resident: Resident,
    command: Issued,
    position: Position,
  ): void {
    const sent = readArguments(method.member, command.readArgs())
    if (typeof sent === "string") return writeRefused(writer, "InvalidArgument", sent)
    const args = argumentsOf(sent)
    const problem = this.validate(method, args)
    if (problem !== undefined) return writeRefused(writer, "InvalidArgument", problem)
    const reported = this.#uncaught.length
    guard.silently(() => this.run(writer, method, resident, args, position))
    this.#uncaught.length = reported
  }

  writeError(writer: ByteWriter, { member }: Method, { seq }: Position, error: unknown): void {
    if (writeThrown(writer, error) === "uncaught") this.report({ target: member.target, seq, error })
  }

  report(uncaught: UncaughtError): void {
    if (this.#uncaught.length < 100) this.#uncaught.push(uncaught)
  }

  takeUncaught(): ReadonlyArray<UncaughtError> {
    if (this.#uncaught.length === 0) return NONE
    const uncaught = this.#uncaught
    this.#uncaught = []
    return uncaught
  }

  #call(
    writer: ByteWriter,
    method: Method,
    resident: Resident,
    args: Array<unknown>,
    position: Position,
  ): void {
    const { member } = method
    const start = writer.length
    let outcome: unknown
    let thrown: { readonly error: unknown } | undefined
    this.#context.begin(position, resident)
    if (this.#running !== method) this.#running = method
    if (takesContext(member, args) || (method.isLegacy && member.args !== undefined)) args.push(this.#context)
    guard.enter(this.#where)
    try {
      outcome = callMethod(member, resident.actor, args)
    } catch (error) {
      thrown = { error }
    }
    const violation = guard.leave()
    this.#context.end()
    if (violation !== undefined) return writeRefused(writer, "Nondeterminism", violation.message)
    if (thrown !== undefined) return this.writeError(writer, method, position, thrown.error)
    try {
      if (isThenable(outcome)) {
        ignore(outcome)
        detach(method, resident)
        return writeRefused(
          writer,
          "AsyncCommand",
          `${member.name} returned a promise: a ${member.kind} is synchronous`,
        )
      }
      writeOutcome(writer, outcome)
    } catch (cause) {
      writer.truncate(start)
      this.writeError(writer, method, position, cause) // a `then` getter is actor code too
    }
  }
}

const NONE: ReadonlyArray<never> = []

function inSchema(): string {
  return "a schema"
}

/** Replaces the instance, so that the rest of an asynchronous command cannot change the actor later. */
function detach({ definition }: Method, resident: Resident): void {
  const state = stateOf(resident.actor)
  if (!(state instanceof Unsupported)) resident.actor = revive(definition, state)
}
