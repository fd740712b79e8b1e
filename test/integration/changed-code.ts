// The classes of `changed-code.long.test.ts`. Each version of the code has one optional part, under one of two names.
import {
  type ActorClass,
  type ActorContext,
  Command,
  Query,
  Replicated,
  stateMachine,
  type Step,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { z } from "zod"

export const PARTS = ["class", "method", "parameter", "required parameter", "field", "workflow"] as const
export type Part = (typeof PARTS)[number]
/** The name of the part. Undefined if the code lacks it. */
export type PartName = "first" | "second" | undefined

export const AMOUNT = 5
export const mode = stateMachine({ faults: 0, faultModel: "crash" })

export type AnyClass = ActorClass & (new () => Record<string, (...args: Array<unknown>) => unknown>)

/** A call that adds `AMOUNT` to an actor's total. */
export interface Call {
  readonly target: AnyClass
  readonly method: string
  readonly args: ReadonlyArray<unknown>
}

export interface Code {
  readonly classes: ReadonlyArray<AnyClass>
  /** The fields of an actor after one call. */
  readonly fields: object
  /** Returns the call that this code's callers make. With `usesPart`, the call depends on the part. */
  callOf(options: { readonly usesPart: boolean; readonly startsRun: boolean }): Call
}

interface Version {
  readonly part: Part
  readonly name: PartName
  /** True for the later of two versions. */
  readonly isLater: boolean
}

export function codeOf(type: string, version: Version): Code {
  const { part, name } = version
  const base = classOf(type, version)
  const extra = part === "class" && name !== undefined ? classOf(`${type}-${name}`, version) : undefined
  return {
    classes: extra === undefined ? [base] : [base, extra],
    fields: { total: AMOUNT, ...(part === "field" && name !== undefined && { [name]: "kept" }) },
    callOf({ usesPart, startsRun }) {
      const target = (usesPart && extra) || base
      const fees = feesOf(version, usesPart)
      if (part === "workflow" && usesPart && name !== undefined) return { target, method: name, args: [true] }
      if (startsRun || part === "workflow") return { target, method: "flow", args: [usesPart, ...fees] }
      return { target, method: methodOf(version, usesPart), args: [AMOUNT, ...fees] }
    },
  }
}

function methodOf({ part, name }: Version, usesPart: boolean): string {
  return (part === "method" && usesPart && name) || "add"
}

function feesOf({ part, name }: Version, usesPart: boolean): ReadonlyArray<number> {
  const isPassed = part === "required parameter" || (part === "parameter" && usesPart)
  return isPassed && name !== undefined ? [0] : []
}

function classOf(type: string, version: Version): AnyClass {
  const { part, name, isLater } = version
  class Subject {
    total = 0

    constructor() {
      if (part === "field" && name !== undefined) Object.assign(this, { [name]: "kept" })
    }
  }
  const define = (member: string, value: unknown, decorator: unknown): void => {
    const descriptor = { value, writable: true, configurable: true }
    Object.defineProperty(Subject.prototype, member, descriptor)
    ;(decorator as MethodDecorator)(Subject.prototype, member, descriptor) // the decorators' types need declared methods
  }
  const { add, flow } = methodsOf(Subject as unknown as AnyClass, version) // its methods are defined below
  const fees = feesOf(version, true).map(() => (part === "parameter" ? z.number().default(0) : z.number()))
  define("read", read, Query())
  define("add", add, Command({ args: [z.number(), ...fees] }))
  define("flow", flow, Workflow({ args: [z.boolean(), ...fees] }))
  if (part === "method" && name !== undefined) define(name, add, Command({ args: [z.number()] }))
  if (part === "workflow" && name !== undefined) define(name, flow, Workflow({ args: [z.boolean()] }))
  const migration = ({ total, first = "kept" }: Record<string, string>) => ({
    total,
    ...(name && { [name]: first }),
  })
  const versions = part === "field" && isLater ? { version: 2, migrations: { 1: migration } } : { version: 1 }
  Replicated({ name: type, mode, messaging: true, ...versions })(Subject)
  return Subject as unknown as AnyClass // see above
}

function read(this: object): object {
  return { ...this }
}

type Total = { total: number }

/** Returns a command and a workflow that calls it, with the parameters of a version. */
function methodsOf(own: AnyClass, version: Version): { readonly add: unknown; readonly flow: unknown } {
  const add = (actor: Total, amount: number, context: ActorContext): number => {
    context.emit(amount)
    return (actor.total += amount)
  }
  function* flow(usesPart: boolean, fee: number, context: WorkflowContext): Steps<number> {
    const call = context.actor(own, context.key)[methodOf(version, usesPart)]
    const total = yield* call?.(AMOUNT, ...feesOf(version, usesPart)) as Step<number> // a method of `own`
    yield* context.sleep("1 hour")
    return total + fee
  }
  const name = version.part.endsWith("parameter") ? version.name : undefined
  if (name === undefined)
    return {
      add(this: Total, amount: number, context: ActorContext) {
        return add(this, amount, context)
      },
      *flow(usesPart: boolean, context: WorkflowContext) {
        return yield* flow(usesPart, 0, context)
      },
    }
  if (name === "first")
    return {
      add(this: Total, amount: number, first: number, context: ActorContext) {
        return add(this, amount + first, context)
      },
      *flow(usesPart: boolean, first: number, context: WorkflowContext) {
        return yield* flow(usesPart, first, context)
      },
    }
  return {
    add(this: Total, amount: number, second: number, context: ActorContext) {
      return add(this, amount + second, context)
    },
    *flow(usesPart: boolean, second: number, context: WorkflowContext) {
      return yield* flow(usesPart, second, context)
    },
  }
}
