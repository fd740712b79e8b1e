// Stores and finds the options of `@Command()` and `@Query()`, under standard (TC39) and experimental decorators.
import "reflect-metadata"
import type { StandardSchemaV1 } from "@standard-schema/spec"

export interface MethodMetadata {
  readonly kind: "command" | "query" | "workflow"
  readonly options: {
    readonly version?: number | undefined
    readonly onFailure?: "fail" | "suspend" | undefined
    readonly args?: ReadonlyArray<StandardSchemaV1> | undefined
    readonly returns?: StandardSchemaV1 | undefined
    readonly allow?: ReadonlyArray<string> | "anyone" | undefined
    readonly transaction?: "group" | "tag" | undefined
  }
}

/** The second argument of a standard decorator. */
export interface StandardDecoratorContext {
  readonly kind: string
  readonly name: string | symbol
  readonly static: boolean
  readonly private: boolean
  readonly metadata?: object | undefined
}

const METHOD_METADATA_KEY = "lockstep:method"

// A standard decorator reaches its class only through `context.metadata`, which TypeScript omits unless
// `Symbol.metadata` exists. Node lacks that symbol. Other compilers fall back to this same registered one.
if (!("metadata" in Symbol))
  Object.defineProperty(Symbol, "metadata", {
    value: Symbol.for("Symbol.metadata"),
    writable: true,
    configurable: true,
  })

/** Records a decorator. `target` and `member` are its first two arguments, of either kind of decorator. */
export function recordMethod(
  target: object,
  member: string | StandardDecoratorContext,
  recorded: MethodMetadata,
): void {
  if (typeof member !== "object") return Reflect.defineMetadata(METHOD_METADATA_KEY, recorded, target, member)
  const { name, metadata } = member
  if (member.kind !== "method" || member.static || member.private || typeof name !== "string")
    throw new TypeError(
      `${String(name)} cannot be a ${recorded.kind}. Use @Command() and @Query() only on methods that are not static or #private, and whose name is a string.`,
    )
  if (metadata === undefined)
    throw new TypeError(
      `The decorator on ${name} was compiled without decorator metadata. Use TypeScript 5.2 or newer, or set "experimentalDecorators" to true in the tsconfig.json that covers this file.`,
    )
  Reflect.defineMetadata(METHOD_METADATA_KEY, recorded, metadata, name)
}

/** Returns the decorator that `owner`, a prototype or a class, itself has on a member. */
export function ownMethodMetadata(owner: object, name: string): MethodMetadata | undefined {
  const standard = ownValue(ownValue(owner, "constructor"), Reflect.get(Symbol, "metadata"))
  return (
    Reflect.getOwnMetadata(METHOD_METADATA_KEY, owner, name) ??
    (standard && Reflect.getOwnMetadata(METHOD_METADATA_KEY, standard, name))
  )
}

/** Whether a prototype further up the chain decorates a member with this name. */
export function inheritsDecorator(prototype: object, name: string): boolean {
  const parent: object | null = Object.getPrototypeOf(prototype)
  return parent !== null && (ownMethodMetadata(parent, name) !== undefined || inheritsDecorator(parent, name))
}

/** Returns an own or inherited property, without running its getter. */
export function descriptorOf(
  object: object | null | undefined,
  name: string | symbol,
): PropertyDescriptor | undefined {
  if (object === null || object === undefined) return undefined
  return Reflect.getOwnPropertyDescriptor(object, name) ?? descriptorOf(Reflect.getPrototypeOf(object), name)
}

function ownValue(owner: object | undefined, key: PropertyKey): object | undefined {
  return owner && Object.getOwnPropertyDescriptor(owner, key)?.value
}
