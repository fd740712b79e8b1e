import "reflect-metadata"
import type { Mode } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { Migrations } from "./migration.ts"
import type { Merged, WithoutContext } from "./signature.ts"

export interface ReplicatedOptions<Way extends Mode = Mode> {
  /** The type's address in logs and messages, such as `"bank/Account"`. Keep it when you rename the class. */
  readonly name: string
  /** The version of the state's shape, from 1. */
  readonly version: number
  /** How the class is replicated, and so what it survives. */
  readonly mode: Way
  /**
   * How the state of earlier versions becomes that of this one, by the version that each begins with: `1` makes version 2 of
   * version 1. An actor of a checkpoint is migrated when a command needs it, so keep a migration for as long as a checkpoint
   * may have its version.
   */
  readonly migrations?: Migrations
  /**
   * `"rollback"`: a command that fails leaves the state as it was. `"keep"`, the default: the changes that it
   * made before the error stay. Effects outside the actor are never undone.
   */
  readonly onError?: "keep" | "rollback"
  /**
   * In a signed group, an idempotency key belongs to the caller that used it first (`"per-caller"`, the
   * default). With `"shared"`, any caller that repeats the call gets the first answer.
   */
  readonly idempotencyKeys?: "per-caller" | "shared"
}

export interface MethodOptions<
  Args extends ReadonlyArray<StandardSchemaV1> = ReadonlyArray<StandardSchemaV1>,
  Returns extends StandardSchemaV1 = StandardSchemaV1,
> {
  /** One Standard Schema per argument (Effect Schema, Zod, Valibot, …). Callers and replicas both check them. */
  readonly args?: Args | undefined
  /** Checked by the caller when the decided result arrives. */
  readonly returns?: Returns | undefined
  /** The callers of a signed group that may call the method. Others get `Forbidden`. Default: all. */
  readonly allow?: ReadonlyArray<string> | undefined
}

/**
 * Marks a class whose instances are replicated actors. It only records: `define` reads and checks. Where the class itself says its mode, in `static readonly mode`,
 * the compiler knows it wherever the class is used, too.
 */
export function Replicated(
  options: Omit<ReplicatedOptions, "mode"> & { readonly mode?: undefined },
): <Class extends (new () => object) & { readonly mode: Mode }>(
  actorClass: Class & Executable<Class["mode"], InstanceType<Class>>,
) => void
export function Replicated<Way extends Mode>(
  options: ReplicatedOptions<Way>,
): <Class extends new () => object>(actorClass: Class & Executable<Way, InstanceType<Class>>) => void
export function Replicated(options: RecordedClass): (actorClass: new () => object) => void {
  return (actorClass) => Reflect.defineMetadata(REPLICATED, options, actorClass)
}

/**
 * Marks a method that may change the actor. It is synchronous, and runs on every replica at one log position; in a mode that executes
 * once, it may be asynchronous, and runs in one place.
 */
export function Command<
  const Args extends ReadonlyArray<StandardSchemaV1> | undefined = undefined,
  Returns extends StandardSchemaV1 | undefined = undefined,
>(options?: Given<Args, Returns>): MethodDecorator<Args, Returns> {
  return record("command", options)
}

/** Marks a method that only looks. It is ordered like a command, so it sees every command that was answered before. */
export function Query<
  const Args extends ReadonlyArray<StandardSchemaV1> | undefined = undefined,
  Returns extends StandardSchemaV1 | undefined = undefined,
>(options?: Given<Args, Returns>): MethodDecorator<Args, Returns> {
  return record("query", options)
}

/** What the decorators recorded, for `define`. */
export type RecordedClass = Omit<ReplicatedOptions, "mode"> & { readonly mode?: Mode | undefined }

export interface RecordedMethod {
  readonly kind: "command" | "query"
  readonly options: MethodOptions
}

export const REPLICATED = "lockstep:replicated"
export const METHOD = "lockstep:method"

interface Given<Args, Returns> extends Pick<MethodOptions, "allow"> {
  readonly args?: Args
  readonly returns?: Returns
}

type MethodDecorator<Args, Returns> = <Method extends (...args: Array<never>) => unknown>(
  target: object,
  member: string,
  descriptor: TypedPropertyDescriptor<Method> & Sound<Method, Args, Returns>,
) => void

function record(kind: RecordedMethod["kind"], options: MethodOptions | undefined) {
  return (target: object, member: string | { readonly name?: unknown }): void => {
    // compiled the other way, a decorator is told of the function alone, and not of its class
    if (typeof member !== "string")
      throw new TypeError(
        `the decorator of ${String(member.name)} was compiled as a standard one. Set "experimentalDecorators" and "emitDecoratorMetadata" to true in the tsconfig.json that this file belongs to`,
      )
    const recorded: RecordedMethod = { kind, options: options ?? {} }
    Reflect.defineMetadata(METHOD, recorded, target, member)
  }
}

/**
 * `unknown` for a method that fits its decorator; otherwise a type that nothing has, whose key is the complaint. An overloaded method
 * fits where its last overload does, or all of them together.
 */
type Sound<Method extends (...args: Array<never>) => unknown, Args, Returns> =
  Certain<Complaint<Parameters<Method>, ReturnType<Method>, Args, Returns>, Method> extends never
    ? unknown
    : Verdict<Certain<Complaint<Merged<Method>, ReturnType<Method>, Args, Returns>, Method>>

type Verdict<Found extends string> = [Found] extends [never] ? unknown : { [Text in Found]: never }

/** The complaint that was found, if it is there for certain: one that depends on a type parameter is none. */
type Certain<Found, Method> = {
  [Text in Complaints]: IsNever<Found extends Text ? never : true, Found, NameOf<Method>> extends true
    ? Text
    : never
}[Complaints]
type NameOf<Method> = Method extends (...args: never) => unknown ? "method" : never

/**
 * Whether `Value` is `never` for certain, which it is not where `Source`, of which it is made, depends on a type parameter of the function around the
 * class. By itself the compiler leaves such a question open, and refuses a class that is compared with it. Of two objects, it says no at once where they
 * differ whatever the parameter may be; for that it puts in a type that fits every other, even `never`, and so shows itself here. `Key` is any
 * text that is known only when this is used: without it, the compiler answers for all uses at once.
 */
type IsNever<Value, Source, Key extends string> = {
  readonly [At in Key]: { readonly source: Source } extends { readonly source: never } ? "open" : Value
} extends { readonly [At in Key]: never }
  ? true
  : false

type Complaints =
  | "a command or query has no rest parameters: take an array"
  | "the method takes arguments that its schemas refuse, or a schema transforms its input"
  | "the schemas in `args` do not produce what the method takes"
  | "a method with optional parameters needs schemas in `args`"
  | "the schema in `returns` makes something else of what the method returns"
  | "the schema in `returns` refuses what the method returns"

/** One of them, or `"none"`. */
type Complaint<Taken extends ReadonlyArray<unknown>, Result, Args, Returns> = number extends Taken["length"]
  ? "a command or query has no rest parameters: take an array"
  : Args extends ReadonlyArray<StandardSchemaV1>
    ? Outputs<Args> extends WithoutContext<Taken>
      ? Filled<WithoutContext<Taken>> extends Inputs<Args>
        ? ComplaintOfResult<Result, Returns>
        : "the method takes arguments that its schemas refuse, or a schema transforms its input"
      : "the schemas in `args` do not produce what the method takes"
    : WithoutContext<Taken> extends Required<WithoutContext<Taken>>
      ? ComplaintOfResult<Result, Returns>
      : "a method with optional parameters needs schemas in `args`"

type ComplaintOfResult<Result, Returns> = Returns extends StandardSchemaV1
  ? Awaited<Result> extends Readable<StandardSchemaV1.InferInput<Returns>>
    ? StandardSchemaV1.InferOutput<Returns> extends Awaited<Result>
      ? "none"
      : "the schema in `returns` makes something else of what the method returns"
    : "the schema in `returns` refuses what the method returns"
  : "none"

/** `unknown` for a class that its mode can execute; otherwise a type that nothing has, whose key is the complaint. */
type Executable<Way extends Mode, Instance> = Way["traits"]["executes"] extends "primary" | "any"
  ? unknown
  : IsNever<
        [AsynchronousMethods<Instance>] extends [never] ? true : never,
        Instance,
        keyof Way & string
      > extends true
    ? {
        [
          Name in `a command or query of this mode must be synchronous: ${AsynchronousMethods<Instance>}`
        ]: never
      }
    : unknown

type AsynchronousMethods<Instance> = {
  [Name in keyof Instance & string]: Instance[Name] extends (...args: Array<never>) => infer Result
    ? IsNever<NoPromise<Result>, Result, Name> extends true
      ? Name
      : never
    : never
}[keyof Instance & string]

/** `never` for a promise, and a union that has one; not for `any`, of which nobody knows. */
type NoPromise<Result> = Extract<Result, PromiseLike<unknown>> extends never ? true : never

type Outputs<Args extends ReadonlyArray<StandardSchemaV1>> = {
  -readonly [I in keyof Args]: StandardSchemaV1.InferOutput<Args[I]>
}
type Inputs<Args extends ReadonlyArray<StandardSchemaV1>> = {
  -readonly [I in keyof Args]: Readable<StandardSchemaV1.InferInput<Args[I]>>
}
/** What may be given to a schema that asks for this: it only reads, though it says `Line[]` where a method says `ReadonlyArray<Line>`. */
type Readable<Value> = 0 extends 1 & Value
  ? Value
  : Value extends string | number | bigint | boolean | symbol | null | undefined | Date | Uint8Array
    ? Value
    : Value extends ReadonlyMap<infer Key, infer Item>
      ? ReadonlyMap<Readable<Key>, Readable<Item>>
      : Value extends ReadonlySet<infer Item>
        ? ReadonlySet<Readable<Item>>
        : Value extends object
          ? { readonly [Key in keyof Value]: Readable<Value[Key]> }
          : Value
/** What schemas are given for these parameters: `undefined` for an optional one that is left out. */
type Filled<Declared extends ReadonlyArray<unknown>, Whole = Required<Declared>> = {
  [I in keyof Whole]: I extends keyof Declared
    ? Declared extends { readonly [J in I]: Declared[I] }
      ? Declared[I]
      : Declared[I] | undefined
    : never
}
