import { type ActorContext, Command, Query, Replicated, type SendOptions } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"

export const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** One step of the script that an agent runs. */
export type Step =
  | { readonly note: string }
  | {
      readonly send: ReadonlyArray<Step>
      readonly to?: string
      readonly far?: true
      readonly options?: SendOptions
    }
  | { readonly cancel: string }
  | { readonly delete: true }
  | { readonly fail: string }
  /** Sends the whole script to this agent again, once for each of the options. */
  | { readonly again: ReadonlyArray<SendOptions> }
  /** Runs again at `fromMs` and each `periodMs` after it, however late it is. */
  | { readonly fromMs: number; readonly periodMs: number }
  /** Sets a timer for each of this many agents. */
  | { readonly spread: number; readonly at: number }

export interface Note {
  readonly text: string
  readonly atMs: number
  readonly caller: string
  readonly id: string
  readonly missed: number
}

/** Runs scripts, so that each test can state its behaviour in place. */
class Scripted {
  notes: Array<Note> = []
  runs = 0

  @Command()
  run(script: ReadonlyArray<Step>, context: ActorContext): void {
    this.runs++
    const { now: atMs, caller, id, missed, key } = context
    const own = this.constructor as typeof Agent
    for (const step of script) {
      if ("note" in step) this.notes.push({ text: step.note, atMs, caller, id, missed })
      else if ("send" in step)
        context.send(step.far ? Far : Agent, step.to ?? key, step.options).run(step.send)
      else if ("cancel" in step) context.cancel(step.cancel)
      else if ("delete" in step) context.delete()
      else if ("fail" in step) throw new ActorError({ code: step.fail, data: { amount: 5n } })
      else if ("again" in step) for (const options of step.again) context.send(own, key, options).run(script)
      else if ("periodMs" in step)
        context.send(own, key, { at: step.fromMs + this.runs * step.periodMs }).run(script)
      else for (let i = 0; i < step.spread; i++) context.send(own, `s${i}`, { at: step.at }).run([])
    }
  }

  @Query()
  read(): { readonly notes: ReadonlyArray<Note>; readonly runs: number } {
    return { notes: this.notes, runs: this.runs }
  }
}

@Replicated({ name: "Agent", version: 1, mode, group: "near", messaging: true })
export class Agent extends Scripted {}

/** An agent in another group, which keeps the changes of a failed command. */
@Replicated({ name: "Far", version: 1, mode, group: "far", messaging: true, onError: "keep" })
export class Far extends Scripted {}

@Replicated({ name: "Brief", version: 1, mode, group: "near", messaging: true, expiresAfter: "1 minute" })
export class Brief extends Scripted {}
