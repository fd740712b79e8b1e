import {
  type ActorContext,
  type ActorSteps,
  Command,
  type Duration,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
  type WorkflowOptions,
} from "@lockstep/actor"
import { ActorError, type ValueClass } from "@lockstep/core"
import { Far, mode } from "../messaging/agent.ts"

/** The code of one workflow, which each test states in place. */
export type Body = (context: WorkflowContext, self: { value: unknown }, argument: unknown) => Steps<unknown>

export interface FlowOptions extends Pick<WorkflowOptions, "version" | "onFailure" | "allow"> {
  /** Leaves the class without a workflow. */
  readonly hasNoWorkflow?: boolean
  readonly onError?: "keep" | "rollback"
  /** Makes the command `note` throw a TypeError after its change. */
  readonly hasBrokenNote?: boolean
  readonly values?: ReadonlyArray<ValueClass>
  readonly expiresAfter?: Duration
}

/** Returns a build of the class `Flow`, whose workflow runs the body that its first argument names. */
export function flowOf(
  bodies: Readonly<Record<string, Body>>,
  { version = 1, onFailure = "fail", allow, hasNoWorkflow, hasBrokenNote, ...options }: FlowOptions = {},
) {
  @Replicated({
    name: "Flow",
    version: 1,
    mode,
    group: "near",
    messaging: true,
    onError: "rollback",
    ...options,
  })
  class Built {
    value: unknown = null
    notes: Array<string> = [];

    @(hasNoWorkflow ? () => undefined : Workflow({ version, onFailure, ...(allow && { allow }) }))
    *go(name: string, argument: unknown, context: WorkflowContext): Steps<unknown> {
      const body = bodies[name]
      if (body === undefined) throw new ActorError("NoBody", name)
      return yield* body(context, this, argument)
    }

    @Command()
    set(value: unknown): void {
      this.value = value
    }

    @Command()
    note(text: string): string {
      this.notes.push(text)
      if (hasBrokenNote) throw new TypeError("the note is broken")
      return text
    }

    /** Starts the body `child` by a message, which first passes this command `hops` more times. */
    @Command()
    launch(hops: number, after: number, context: ActorContext): void {
      const self = context.send(Built, context.key, after > 0 ? { after } : {})
      if (hops === 0) self.go("child", null)
      else self.launch(hops - 1, 0)
    }

    @Command()
    fail(code: string): void {
      this.notes.push("rolled back")
      throw new ActorError(code, { amount: 5n })
    }

    @Command()
    raise(name: string): void {
      raise(name)
    }

    @Command()
    remove(context: ActorContext): void {
      context.delete()
    }

    /** Notes whether the actor could have been deleted. */
    @Command()
    tryRemove(context: ActorContext): void {
      try {
        context.delete()
      } catch (error) {
        this.notes.push((error as ActorError).code)
      }
    }

    @Query()
    read(): ReadonlyArray<string> {
      return this.notes
    }

    @Query()
    text(length: number): string {
      return "x".repeat(length)
    }
  }
  return Built
}

/** Throws an error whose name is misleading: `CardError` is a refusal, and any other an exception. */
export function raise(name: string): never {
  throw name === "CardError" ? new ActorError(name, null) : Object.assign(new Error("gone"), { name })
}

/** Addresses the actors of every build. */
export const Flow = flowOf({})

/** The steps of an actor in the run's own group. By default, that is the run's actor. */
export function near(context: WorkflowContext, key = context.key): ActorSteps<InstanceType<typeof Flow>> {
  return context.actor(Flow, key)
}

/** A step that adds a note to the actor `x` of the other group. */
export function farNote(context: WorkflowContext, note: string) {
  return context.actor(Far, "x").run([{ note }])
}

/** Runs a step, and has its result, or the code of its error. */
export function* codeOf(step: { [Symbol.iterator](): Steps<unknown> }): Steps<unknown> {
  try {
    return yield* step
  } catch (error) {
    return (error as ActorError).code
  }
}
