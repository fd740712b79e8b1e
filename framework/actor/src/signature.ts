import type { ParametersWithoutContext } from "./actor-context.ts"

/**
 * A function's overloads as eight `[parameters, result]` pairs, in order. With fewer than eight, the first
 * overload is repeated.
 */
export type Overloads<Method> = Method extends {
  (...args: infer Args1): infer Result1
  (...args: infer Args2): infer Result2
  (...args: infer Args3): infer Result3
  (...args: infer Args4): infer Result4
  (...args: infer Args5): infer Result5
  (...args: infer Args6): infer Result6
  (...args: infer Args7): infer Result7
  (...args: infer Args8): infer Result8
}
  ? [
      [Args1, Result1],
      [Args2, Result2],
      [Args3, Result3],
      [Args4, Result4],
      [Args5, Result5],
      [Args6, Result6],
      [Args7, Result7],
      [Args8, Result8],
    ]
  : never

/**
 * Merges the parameter lists of all of a method's overloads into one list. The type at each position is the
 * union of the types that the overloads have at that position. The union includes `undefined` if some
 * overload has no parameter at that position.
 */
export type MergedOverloadParameters<Method> =
  Overloads<Method> extends [...infer Rest, infer Last] ? MergedWith<Rest, CallerParameters<Last>> : never

type MergedWith<Others, Whole> = Others extends [infer First, ...infer Rest]
  ? MergedWith<Rest, Either<CallerParameters<First>, Whole>>
  : Whole

type CallerParameters<Overload> = Overload extends [infer Parameters extends ReadonlyArray<unknown>, unknown]
  ? ParametersWithoutContext<Parameters>
  : never

type Either<One, Other> = keyof One extends keyof Other ? Wider<Other, One> : Wider<One, Other>
type Wider<Long, Short> = { [I in keyof Long]: Long[I] | (I extends keyof Short ? Short[I] : undefined) }
