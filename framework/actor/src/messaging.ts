import type { GroupName } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { OUTBOX_CLASS } from "./outbox-class.ts"

/** The built-in command that deletes an expired actor. No method of a class can be called by this name. */
export const EXPIRE_METHOD = "lockstep/expire"

/** Maximum size of an event, and of the arguments of a message. */
export const MESSAGE_BYTES_MAX = 64 * 1024

/** Whether a group with these classes has an outbox. */
export function usesMessaging(definitions: ReadonlyMap<string, ActorDefinition>): boolean {
  return [...definitions.values()].some(({ messaging }) => messaging)
}

/** Whether one of these classes has a workflow. */
export function usesWorkflows(definitions: ReadonlyMap<string, ActorDefinition>): boolean {
  return [...definitions.values()].some(hasWorkflows)
}

export function hasWorkflows({ members }: ActorDefinition): boolean {
  return [...members.values()].some(({ workflow }) => workflow !== undefined)
}

/** Whether anybody reads a method's result. If not, a result that is not data must not fail the method. */
export function isResultRead(message: ReceivedMessage | undefined): boolean {
  return message === undefined || message.kind === "request"
}

/** Returns the version of each class whose rows a group stores, including the outbox. */
export function classVersionsOf(
  definitions: ReadonlyMap<string, ActorDefinition>,
): ReadonlyMap<string, number> {
  const classes = [...definitions.values(), ...(usesMessaging(definitions) ? [OUTBOX_CLASS] : [])]
  return new Map(classes.map(({ type, version }) => [type, version]))
}

/** A change outside its actor's fields that a command asks for. It shares the fate of the command's state. */
export type Action =
  | SendAction
  | { readonly _tag: "Cancel"; readonly name: string }
  /** `event` is in canonical encoding. */
  | { readonly _tag: "Emit"; readonly event: Uint8Array }
  /** Applies after all other actions of the command. */
  | { readonly _tag: "Delete" }
  | StartAction
  /** The actions of a command that a transaction has called. They are that actor's own. */
  | {
      readonly _tag: "Called"
      readonly type: string
      readonly key: string
      readonly actions: ReadonlyArray<Action>
    }

/** The command or handler whose actions these are. */
export interface ActionSource {
  readonly type: string
  readonly key: string
  readonly message?: ReceivedMessage | undefined
}

/** Returns the size of the messages, timers, events and runs in these actions. Each message adds `overheadBytes`. */
export function sentBytesOf(actions: ReadonlyArray<Action>, overheadBytes: number): number {
  let bytes = 0
  for (const action of actions)
    if (action._tag === "Send" || action._tag === "Start") bytes += overheadBytes + action.args.length
    else if (action._tag === "Emit") bytes += action.event.length
    else if (action._tag === "Called") bytes += sentBytesOf(action.actions, overheadBytes)
  return bytes
}

/** Starts a run of one of the actor's workflows. */
export interface StartAction {
  readonly _tag: "Start"
  readonly token: string
  readonly member: string
  /** The argument array in canonical encoding. */
  readonly args: Uint8Array
  readonly callerName: string | undefined
}

export interface SendAction {
  readonly _tag: "Send"
  readonly group: GroupName
  readonly type: string
  readonly key: string
  readonly member: string
  /** The argument array in canonical encoding. */
  readonly args: Uint8Array
  /** Undefined if the message leaves at once. */
  readonly timer: TimerSchedule | undefined
}

export interface TimerSchedule {
  readonly dueMs: number
  /** 0 if the timer fires once. */
  readonly everyMs: number
  /** Empty if the timer has no name. */
  readonly name: string
}

/** Finds the group of a message's receiver. Immutable, so that a command that runs again sees the same routes. */
export interface MessageRoutes {
  readonly own: GroupName
  /** Returns the group that hosts the class, or undefined if that is neither the own group nor a linked one. */
  groupOf(target: Pick<ActorDefinition, "type" | "group">): GroupName | undefined
}

/** Describes the message that a command handles. */
export interface ReceivedMessage {
  /** The same at every replica, and on every attempt. */
  readonly id: string
  readonly sender: { readonly group: string; readonly type: string; readonly key: string }
  /** A request is a step of a workflow, which waits for its result. */
  readonly kind: "message" | "timer" | "recurring" | "request"
  /** The number of earlier periods of a recurring timer that did not fire. */
  readonly missed: number
}

/** Returns the `context.callerName` of a message. A colon is part of no caller's, group's or class's name. */
export function senderNameOf({ sender }: ReceivedMessage): string {
  return `${sender.group}:${sender.type}`
}

/** Returns the `context.caller` of a message. */
export function senderIdOf(message: ReceivedMessage): string {
  return `${senderNameOf(message)}:${message.sender.key}`
}
