import { type ByteWriter, isSuccessOutcomeAtOffset, Unsupported, writeRefusedOutcome } from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"
import type { CalledMethod } from "../admission.ts"
import type { ActorKeyAndArguments, ExecutedCall } from "../call.ts"
import { CallRunner } from "../call-runner.ts"
import type { CommandPosition } from "../context.ts"
import { checkKeptState } from "../kept-state.ts"
import { JournalMark, type ResidentActor, type SalvageListener } from "../resident-actor.ts"
import { actorFromState, encodedStateOf } from "../row.ts"
import { UndoLog } from "./undo-log.ts"

/**
 * A state machine's runner, which also runs the calls of execution rules up to 5. Their queries may change the actor,
 * and their large fields are not checked. A snapshot salvages those, so snapshots must stay at the same calls.
 */
export class ReplayingCallRunner extends CallRunner {
  override run(
    writer: ByteWriter,
    target: CalledMethod,
    resident: ResidentActor,
    command: ActorKeyAndArguments,
    args: Array<unknown>,
    position: CommandPosition,
  ): boolean {
    const { definition, member } = target
    if (definition.semantics > 5 || this.isChecked) {
      resident.undo = undefined
      return super.run(writer, target, resident, command, args, position)
    }
    const undo =
      definition.onError === "rollback" ? undoLogOf(definition, resident, this.onSalvage) : undefined
    if (undo instanceof Unsupported) {
      writeRefusedOutcome(writer, "StateUnsupported", undo.message)
      return false
    }
    if (undo === undefined) this.journal.record(target, resident, command, position)
    else resident.lastCall = JournalMark.None
    const start = writer.length
    const prototype: unknown = Object.getPrototypeOf(resident.actor)
    this.invoker.run(writer, target, resident, args, position)
    const isAtomic = undo !== undefined && member.kind === "command"
    if (!this.invoker.mustUndo && (!isAtomic || isSuccessOutcomeAtOffset(writer, start))) {
      const problem = checkKeptState(definition, resident.actor, prototype, resident, this.invoker.pages)
      if (this.accepts(writer, start, definition, resident, problem)) {
        undo?.calls.push({ method: target, command, position: { ...position } })
        return true
      }
    }
    if (undo === undefined) return this.undo(definition, resident)
    this.replay(resident, actorFromState(definition, undo.state), undo.calls)
    undo.expire()
    return false
  }
}

/**
 * Returns the undo log in which to record the actor's next call. If the actor has no undo log or the log is
 * full, starts a new log from a snapshot of the actor's state. Replicas renew their logs at different calls, so a
 * full log is extended while the state differs from its encoding.
 */
function undoLogOf(
  definition: ActorDefinition,
  resident: ResidentActor,
  onSalvage: SalvageListener,
): UndoLog<ExecutedCall> | Unsupported {
  const { undo, actor, form = definition.values.wire } = resident
  if (undo?.isDue === false) return undo
  const state =
    undo === undefined
      ? resident.snapshot(definition, onSalvage)
      : encodedStateOf(actor, form, { accepts: "nothing" })
  if (!(state instanceof Unsupported)) return (resident.undo = new UndoLog(state))
  undo?.extend()
  return undo ?? state
}
