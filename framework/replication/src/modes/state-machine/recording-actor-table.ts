import { ActorTable, type Action } from "@lockstep/actor"

/** One execution of a command or of a message's handler. */
export interface RecordedExecution {
  readonly type: string
  readonly key: string
  readonly member: string
  /** The messages, timers and events that were kept. */
  readonly actions: ReadonlyArray<Action>
  /** The encoded outcome of a handler. Undefined for a caller's command, whose outcome is in its batch's result. */
  readonly outcome: Uint8Array | undefined
}

/** The executions of one log entry: commands by their index in the batch, and handlers by their message's id. */
export type RecordedExecutions = ReadonlyMap<number | string, RecordedExecution>

/** An actor table that records what its commands do beyond their results, so that two builds can be compared. */
export class RecordingActorTable extends ActorTable {
  #executions = new Map<number | string, RecordedExecution>()

  override execute(...args: Parameters<ActorTable["execute"]>): ReadonlyArray<Action> | undefined {
    const [writer, { definition, member }, { key }, { index, message }] = args
    const start = writer.length
    const actions = super.execute(...args)
    this.#executions.set(message?.id ?? index, {
      type: definition.type,
      key,
      member: member.name,
      actions: actions ?? [],
      outcome: message && new Uint8Array(writer.view().subarray(start)),
    })
    return actions
  }

  /** Returns the executions since the last call. */
  takeExecutions(): RecordedExecutions {
    const executions = this.#executions
    this.#executions = new Map()
    return executions
  }
}
