import { type ByteWriter, isStackOverflow, type ValueForm, withoutErrorMark } from "@lockstep/core"
import type { CalledMethod } from "../admission.ts"
import { needsContextArgument } from "../argument-bytes.ts"
import type { CommandPosition } from "../context.ts"
import type { Ambient } from "../guard.ts"
import { ActorMethodInvoker, writeResult } from "../invoker.ts"
import { UserCodeFailure, type UserCodeSite } from "../user-code.ts"

/** A state machine's invoker, which also supplies the context, clock and errors of earlier execution rules. */
export class ReplayingInvoker extends ActorMethodInvoker {
  /** Up to version 3, a stack overflow is an ordinary exception, and no outcome has the mark of `markError`. */
  override writeFailure(
    writer: ByteWriter,
    method: CalledMethod,
    key: string,
    position: CommandPosition,
    failure: UserCodeFailure,
  ): void {
    if (method.definition.semantics > 3) return super.writeFailure(writer, method, key, position, failure)
    const [{ error, violation }, start] = [failure, writer.length]
    const isOverflow = error instanceof Error && isStackOverflow(error)
    const thrown = isOverflow ? Object.assign(new Error("the stack overflowed"), { name: error.name }) : error
    super.writeFailure(writer, method, key, position, new UserCodeFailure(thrown, violation))
    writer.view().set(withoutErrorMark(writer.view().subarray(start)), start)
  }

  /** Up to version 4, the context cannot be spread. Version 2 passes it to every method that has schemas. */
  protected override passContext(method: CalledMethod, args: Array<unknown>): void {
    const [{ member }, version] = [method, method.definition.semantics]
    if (version > 4) super.passContext(method, args)
    else if (needsContextArgument(member, args) || (version <= 2 && member.args !== undefined))
      args.push(this.context)
  }

  /** Up to version 3, `Date.now` and `Math.random` throw. */
  protected override ambientOf(method: CalledMethod): Ambient | undefined {
    return method.definition.semantics > 3 ? super.ambientOf(method) : undefined
  }

  /** Up to version 3, the getters of a result run after the command has ended, and without the guard. */
  protected override writeResult(
    writer: ByteWriter,
    method: CalledMethod,
    value: unknown,
    form: ValueForm | undefined,
  ): ReturnType<typeof writeResult> | UserCodeFailure {
    if (method.definition.semantics > 3) return super.writeResult(writer, method, value, form)
    this.context.end()
    try {
      return writeResult(writer, value, form)
    } catch (error) {
      return new UserCodeFailure(error, undefined)
    }
  }

  /** Up to version 3, the getters of an error run without the guard too. */
  protected override errorSiteOf(method: CalledMethod, key: string, position: CommandPosition): UserCodeSite {
    return { ...super.errorSiteOf(method, key, position), isDeterministic: method.definition.semantics > 3 }
  }
}
