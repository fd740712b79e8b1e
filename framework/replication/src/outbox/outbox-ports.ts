import type { Action } from "@lockstep/actor"
import type { ByteReader, ByteWriter, GroupName } from "@lockstep/core"
import type { StepAddress } from "./message.ts"
import type { DeadLetter, Delivery } from "./inbox.ts"

export type Failure = Pick<DeadLetter, "code" | "detail">

/** The command whose actions are recorded. */
export interface ActionOrigin {
  readonly type: string
  readonly key: string
  /** The trace context from the log entry or the message. */
  readonly trace: string | undefined
  /** The hops of the messages that it sends: 0 for a client's command. */
  readonly hops: number
  /** Set for the handler of a timer: the time from which the delays of its own timers count for their hops. */
  readonly scheduledMs?: number | undefined
  /** Set for a handler that has succeeded: its message. */
  readonly cause?: Delivery | undefined
}

/** How a message's handler has ended. */
export interface DeliveryResult {
  /** Undefined if the handler's changes were not kept. */
  readonly actions: ReadonlyArray<Action> | undefined
  /** Undefined if the handler has returned. */
  readonly failure: Failure | undefined
  /** The handler's encoded outcome, which a request needs. Without it, a request's reply is made from `failure`. */
  readonly outcome?: Uint8Array | undefined
}

/** The things that an operator can do to runs. An entry holds the index, so a new one goes at the end. */
export const RUN_ACTIONS = ["resume", "restart", "cancel", "terminate"] as const
export type RunAction = (typeof RUN_ACTIONS)[number]

/** The part of a replication mode that executes workflows. */
export interface WorkflowHooks {
  /** Evaluates the conditions of the actor's runs, and starts the runs that the command has asked for. */
  afterCommand(origin: ActionOrigin, actions: ReadonlyArray<Action>): void
  /** Returns true if a request has started a child run, whose end will send the reply. */
  adopt(request: Delivery, outcome: Uint8Array, parent: StepAddress): boolean
  /** Applies an operator's action to a run, if the run's state permits it. */
  act(action: RunAction, token: string): void
  /** Fails those of a run's steps whose requests to the group, or whose replies, were given up. */
  probe(token: string, group: GroupName): void
  /** Answers a client's call to a built-in method of runs. Returns false if it is no such call. */
  answer(
    writer: ByteWriter,
    call: Readonly<Record<"type" | "member" | "key" | "client", string>>,
    args: ByteReader,
  ): boolean
}
