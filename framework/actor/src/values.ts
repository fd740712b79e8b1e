import { isDeepStrictEqual } from "node:util"
import {
  isStackOverflow,
  outsideOwnWork,
  type ValueClass,
  ValueClasses,
  encode,
  type ValueForm,
  Unsupported,
} from "@lockstep/core"
import { type Ambient, determinismGuard } from "./guard.ts"
import { runningUserCode, runUserCode, UserCodeFailure, type UserCodeSite } from "./user-code.ts"
import { builtInMethod } from "./actor-class.ts"

/** The built-in query with which a client asks whether a class reads the wire form. Earlier rules do not know it. */
export const VALUES_METHOD = builtInMethod("lockstep/values", "query")

type Fail = (problem: string, remedy: string) => never

/** Validates the `values` option of the actor class `type`. */
export function readValueClasses(
  type: string,
  given: ReadonlyArray<ValueClass> | undefined,
  tables: ValueClasses["tables"],
  fail: Fail,
): ValueClasses {
  if (given !== undefined) checkValueClasses(given, fail)
  const site: UserCodeSite = {
    kind: "schema",
    isDeterministic: false,
    type,
    key: undefined,
    member: undefined,
  }
  const describe = (): string => `a value of ${type}`
  const guarded = <Result>(code: () => Result): Result =>
    outsideOwnWork(() => determinismGuard.isolated(describe, TIME_ZERO, code))
  const run = <Result>(code: () => Result): Result => {
    // To the watchdog, each entry into user code is progress, which would hide a loop around it.
    if (runningUserCode() !== undefined) return guarded(code)
    const result = runUserCode(site, guarded<Result>, code)
    if (!UserCodeFailure.is(result)) return result
    throw isStackOverflow(result.error) ? new RangeError(`${describe()} recurses without end`) : result.error
  }
  return new ValueClasses(given, run, tables)
}

const TIME_ZERO: Ambient = {
  now: () => 0,
  random() {
    throw new TypeError("a value class cannot use Math.random")
  },
}

const NAME = /^[A-Za-z][\w./-]{0,63}$/
const BUILT_IN: ReadonlySet<unknown> = new Set(
  [Object, Array, Map, Set, Date, Uint8Array, Buffer, Function].map(({ prototype }) => prototype),
)

function checkValueClasses(given: ReadonlyArray<ValueClass>, fail: Fail): void {
  const example = "Write values: [valueClass(Money, { name, encode, decode })]"
  if (!Array.isArray(given)) fail("`values` must be an array", example)
  for (const [i, one] of given.entries()) {
    if (
      typeof one !== "object" ||
      typeof one?.encode !== "function" ||
      typeof one.decode !== "function" ||
      !one.prototype
    )
      fail(`item ${i + 1} of \`values\` needs a class, \`encode\` and \`decode\``, example)
    if (typeof one.name !== "string" || !NAME.test(one.name))
      fail(
        `the name ${JSON.stringify(one.name)} of a value class is invalid`,
        'Use up to 64 letters, digits, "/", ".", "_" or "-", starting with a letter',
      )
    if (BUILT_IN.has(one.prototype))
      fail(
        `the value class ${one.name} is a built-in class with an encoding of its own`,
        "Remove it from `values`",
      )
    if (
      given.some((other) => other !== one && (other?.name === one.name || other?.prototype === one.prototype))
    )
      fail(
        `\`values\` has two declarations with the name or the class of ${one.name}`,
        "Declare each class once, under a name of its own",
      )
  }
}

/** Deep equality, which also sees the #private fields of declared values. */
export function isEqualData(one: unknown, other: unknown, { values }: ValueForm): boolean {
  if (!isDeepStrictEqual(one, other)) return false
  if (values.byName.size === 0 || one === other) return true
  try {
    return encode(one, "value", values.identity).equals(encode(other, "value", values.identity))
  } catch (cause) {
    if (cause instanceof Unsupported) return false
    throw cause
  }
}

/** Call this first in a `catch` around user code. Earlier rules treat a stack overflow like any other error there. */
export function rethrowOverflow(cause: unknown, form: ValueForm | undefined): void {
  if (form?.kind !== "legacy" && isStackOverflow(cause)) throw cause
}
