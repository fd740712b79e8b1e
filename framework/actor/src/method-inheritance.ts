import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { InheritableOption } from "./actor-class.ts"
import { classifyDeclaredParameter, sourceParametersOf } from "./context-parameter.ts"
import { classifyContextParameter } from "./context-usage.ts"
import { descriptorOf, type MethodMetadata, ownMethodMetadata } from "./method-metadata.ts"
import { onlyChecks } from "./validation/vendors.ts"

/** The options that an overriding method inherits from its base methods. */
interface Inheritance {
  readonly options: Pick<MethodMetadata["options"], InheritableOption>
  /** One sentence for each kind of schema that the method cannot inherit. */
  readonly warnings: ReadonlyArray<string>
  /** The names of those options. */
  readonly uninherited: ReadonlyArray<string>
}

/** Each option that a decorator leaves out comes from the nearest base method that declares it. */
export function inheritanceOf(prototype: object, name: string, own: MethodMetadata): Inheritance {
  const bases: Array<MethodMetadata & { readonly at: object }> = []
  for (let at = Reflect.getPrototypeOf(prototype); at !== null; at = Reflect.getPrototypeOf(at)) {
    const recorded = ownMethodMetadata(at, name)
    if (recorded !== undefined) bases.push({ ...recorded, at })
  }
  const [options, warnings, uninherited]: [object, Array<string>, Array<string>] = [{}, [], []]
  for (const option of ["allow", "args", "returns", "transaction"] as const) {
    const base = bases.find((one) => one.options[option] !== undefined)
    if (base === undefined || own.options[option] !== undefined || base.options[option] === "anyone") continue
    const schemas: ReadonlyArray<StandardSchemaV1> =
      option === "allow" || option === "transaction" ? [] : [base.options[option] ?? []].flat()
    const obstacle =
      option === "args" && !takesSameArguments([prototype, base.at], name, schemas.length)
        ? "its parameters differ"
        : !schemas.every(onlyChecks) && "a schema may transform its input, has a default or is asynchronous"
    if (obstacle === false) Reflect.set(options, option, base.options[option])
    else {
      uninherited.push(option)
      warnings.push(
        `the override does not inherit \`${option}\` from ${base.at.constructor.name}.${name}, because ${obstacle}. Those schemas do not check its calls. Declare \`${option}\` in its own decorator.`,
      )
    }
  }
  return { options, warnings, uninherited }
}

/** Whether an override takes `count` arguments. Names and types are not compared, because compilers remove them. */
function takesSameArguments(
  [prototype, base]: readonly [object, object],
  name: string,
  count: number,
): boolean {
  const method: unknown = descriptorOf(prototype, name)?.value
  const parameters = sourceParametersOf(method)
  if (parameters.some(({ kind }) => kind === "rest")) return false
  const { length } = parameters
  const usage = classifyContextParameter(method, length - 1, { prototype, messaging: true })
  if (length !== count + 1) return length === count && usage !== "context"
  // The last parameter must be the context. It is more likely a new argument if the base method lacks it.
  return sourceParametersOf(descriptorOf(base, name)?.value).length === length
    ? classifyDeclaredParameter(method, count, { usage, hasSchemas: false }) !== "argument"
    : usage !== "argument" && parameters[count]?.isContext === true
}
