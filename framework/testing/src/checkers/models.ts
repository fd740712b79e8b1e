import { canonicalJsonOf } from "./history.ts"
import type { SequentialModel } from "./linearizability.ts"

/**
 * An operation's output in the built-in models: the method's return value, or the code of the error it threw.
 */
export type MethodOutput = { readonly returned: unknown } | { readonly threw: string }

/** The next state and the output of one method call. */
type MethodTransition<State> = readonly [state: State, output: MethodOutput]

/**
 * Describes an object's behaviour as one function per method, for {@link modelFromMethods}. Each function
 * returns the next state and the call's output, or undefined if the arguments are invalid.
 */
interface MethodSpecs<State> {
  readonly name: string
  readonly initial: () => State
  readonly methods: {
    readonly [member: string]: (
      state: State,
      args: ReadonlyArray<unknown>,
    ) => MethodTransition<State> | undefined
  }
  /** Returns a string that identifies the state. Default: {@link canonicalJsonOf}. */
  readonly identify?: (state: State) => string
  /**
   * Optional functions, one per method, that speed up the linearizability search for an object whose state
   * only grows. A function returns true if its method can never return the value `returned`, either in
   * `state` or in any later state. Omit a method if this cannot be determined for it. See `foresight` in
   * {@link SequentialModel}.
   */
  readonly past?: {
    readonly [member: string]: (state: State, returned: unknown, args: ReadonlyArray<unknown>) => boolean
  }
  /**
   * Returns true if a call with these arguments never shrinks the state, as when adding a non-negative number
   * to a counter. The `past` functions are used only if this holds for every call on the object. Default:
   * true for all calls.
   */
  readonly isGrowth?: (args: ReadonlyArray<unknown>) => boolean
}

/**
 * Builds a sequential model for an object with deterministic methods. Inputs are `[member, ...args]` and
 * outputs are {@link MethodOutput}. Results are compared by {@link canonicalJsonOf}.
 *
 * The model throws TypeError for an unknown method, invalid arguments or a malformed output, because it is
 * then the wrong model for the history.
 */
export function modelFromMethods<State>(object: MethodSpecs<State>): SequentialModel<State> {
  const { name, initial, identify = canonicalJsonOf, past = {}, isGrowth = () => true } = object
  return {
    initial,
    step(state, input, output) {
      const [next, expected] = applyCall(object, state, input)
      if (output === undefined) return next
      if (!isMethodOutput(output))
        throw new TypeError(
          `The ${name} model expects each call's output to have the form { returned } or { threw }, but got ${canonicalJsonOf(output)}`,
        )
      return isSame(expected, output) ? next : undefined
    },
    identify,
    foresight(inputs) {
      const isGrowing = inputs.every((input) => isGrowth(parseCall(input).args))
      return {
        isPast(state, input, output) {
          const { member, args } = parseCall(input)
          if (!isGrowing || !Object.hasOwn(past, member)) return false
          if (!isMethodOutput(output) || !("returned" in output)) return false
          return past[member]?.(state, output.returned, args) ?? false
        },
      }
    },
  }
}

function applyCall<State>(
  { name, methods }: MethodSpecs<State>,
  state: State,
  input: unknown,
): MethodTransition<State> {
  const { member, args } = parseCall(input)
  const transition = Object.hasOwn(methods, member) ? methods[member]?.(state, args) : undefined
  if (transition === undefined)
    throw new TypeError(`The ${name} model has no method that accepts the call ${canonicalJsonOf(input)}`)
  return transition
}

function parseCall(input: unknown): { readonly member: string; readonly args: ReadonlyArray<unknown> } {
  const [member, ...args]: ReadonlyArray<unknown> = Array.isArray(input) ? input : []
  return { member: typeof member === "string" ? member : "", args }
}

/** Model of a counter that starts at 0. `add(n)` returns the new sum; `get()` returns the sum. */
export const counterModel: SequentialModel<number> = modelFromMethods({
  name: "counter",
  initial: () => 0,
  methods: {
    add: (sum, [n]) => (typeof n === "number" ? [sum + n, { returned: sum + n }] : undefined),
    get: (sum) => [sum, { returned: sum }],
  },
  past: {
    add: (sum, returned, [n]) => isBelow(returned, sum + Number(n)),
    get: (sum, returned) => isBelow(returned, sum),
  },
  isGrowth: (args) => args.every((n) => typeof n === "number" && n >= 0),
})

/**
 * Model of a register that holds any value and starts at 0. `read()` returns the value; `write(v)` returns
 * null; `compareAndSet(expected, next)` returns whether it replaced `expected` with `next`.
 */
export const registerModel: SequentialModel<unknown> = modelFromMethods<unknown>({
  name: "register",
  initial: () => 0,
  methods: {
    read: (value) => [value, { returned: value }],
    write: (_, args) => (args.length === 1 ? [args[0], { returned: null }] : undefined),
    compareAndSet(value, args) {
      if (args.length !== 2) return undefined
      const [expected, next] = args
      const isSet = isEqual(value, expected)
      return [isSet ? next : value, { returned: isSet }]
    },
  },
})

/** Balance by owner. Zero balances are omitted. */
type BankBalances = ReadonlyMap<string, bigint>

/**
 * Model of a bank with bigint balances that start at zero. `deposit(owner, amount)` returns the new balance.
 * `transfer(from, to, amount)` returns the new balance of `from`, or throws `InsufficientFunds` and changes
 * nothing. `total()` returns the sum of all balances.
 */
export const bankModel: SequentialModel<BankBalances> = modelFromMethods<BankBalances>({
  name: "bank",
  initial: () => new Map(),
  methods: {
    deposit(balances, [owner, amount]) {
      if (typeof owner !== "string" || typeof amount !== "bigint") return undefined
      const next = credited(balances, owner, amount)
      return [next, { returned: balanceOf(next, owner) }]
    },
    transfer(balances, [from, to, amount]) {
      if (typeof from !== "string" || typeof to !== "string" || typeof amount !== "bigint") return undefined
      if (balanceOf(balances, from) < amount) return [balances, { threw: "InsufficientFunds" }]
      const next = credited(credited(balances, from, -amount), to, amount)
      return [next, { returned: balanceOf(next, from) }]
    },
    total: (balances) => [balances, { returned: totalOf(balances) }],
  },
  past: { total: (balances, returned) => isBelow(returned, totalOf(balances)) },
  isGrowth: (args) => args.every((arg) => typeof arg !== "bigint" || arg >= 0n),
  identify: (balances) =>
    JSON.stringify([...balances].map(([owner, amount]) => `${owner}=${amount}`).toSorted()),
})

/**
 * Model of an initially empty list. `append(x)` returns the new length; `read()` returns the items in order.
 */
export const listModel: SequentialModel<ListState> = modelFromMethods<ListState>({
  name: "list",
  initial: () => ({ id: 0, length: 0, before: undefined, last: undefined, longer: new Map() }),
  methods: {
    append(list, args) {
      if (args.length !== 1) return undefined
      const longer = appended(list, args[0])
      return [longer, { returned: longer.length }]
    },
    read: (list) => [list, { returned: itemsOf(list) }],
  },
  past: {
    append: (list, returned) => isBelow(returned, list.length + 1),
    read: (list, returned) => Array.isArray(returned) && !isPrefix(list, returned),
  },
  identify: ({ id }) => String(id),
})

/**
 * State of {@link listModel}: a persistent linked list, so that appending and identifying a list take
 * constant time.
 */
interface ListState {
  /**
   * Identifies the list's contents. Two lists have the same id if they have equal items and were built by
   * appending to the same empty list object.
   */
  readonly id: number
  readonly length: number
  readonly before: ListState | undefined
  readonly last: unknown
  /**
   * Cache that makes equal appends return the same list object. All lists built from the same empty list
   * share this cache. A key combines the id of the list before the append (`before`) with the JSON of the
   * appended item (`last`).
   */
  readonly longer: Map<string, ListState>
}

function appended(before: ListState, last: unknown): ListState {
  const { longer } = before
  const name = `${before.id} ${canonicalJsonOf(last)}`
  const known = longer.get(name)
  if (known !== undefined) return known
  const list = { id: longer.size + 1, length: before.length + 1, before, last, longer }
  longer.set(name, list)
  return list
}

function itemsOf(list: ListState): ReadonlyArray<unknown> {
  const items: Array<unknown> = []
  for (let at = list; at.before !== undefined; at = at.before) items.push(at.last)
  return items.toReversed()
}

function isPrefix(list: ListState, of: ReadonlyArray<unknown>): boolean {
  if (list.length > of.length) return false
  for (let at = list; at.before !== undefined; at = at.before)
    if (!isEqual(at.last, of[at.length - 1])) return false
  return true
}

/** State of {@link departureBoardModel}: an airport's departure statistics. */
interface DepartureBoardState {
  readonly departures: number
  /** Number of flights that left at least 15 minutes late. */
  readonly delayed: number
  /** Sum of all delays. Early departures count as negative. */
  readonly delayMinutes: number
}

const DELAYED_FROM_MINUTES = 15

/**
 * Model of an airport's departures board, initially empty.
 * `depart({ date, delay, distance, origin, destination })` returns the number of departures; `board()`
 * returns a {@link DepartureBoardState}.
 */
export const departureBoardModel: SequentialModel<DepartureBoardState> =
  modelFromMethods<DepartureBoardState>({
    name: "departures board",
    initial: () => ({ departures: 0, delayed: 0, delayMinutes: 0 }),
    methods: {
      depart(board, [flight]) {
        const delay = fieldOf(flight, "delay")
        if (typeof delay !== "number") return undefined
        const departures = board.departures + 1
        const delayed = board.delayed + (delay >= DELAYED_FROM_MINUTES ? 1 : 0)
        return [{ departures, delayed, delayMinutes: board.delayMinutes + delay }, { returned: departures }]
      },
      board: (board) => [board, { returned: board }],
    },
    past: {
      depart: ({ departures }, returned) => isBelow(returned, departures + 1),
      board: ({ departures }, returned) => isBelow(fieldOf(returned, "departures"), departures),
    },
    identify: ({ departures, delayed, delayMinutes }) => `${departures}/${delayed}/${delayMinutes}`,
  })

function fieldOf(value: unknown, name: string): unknown {
  return typeof value === "object" && value !== null ? Reflect.get(value, name) : undefined
}

/** Returns whether `value` has the same numeric type as `bound` and is less than it. */
function isBelow(value: unknown, bound: number | bigint): boolean {
  return typeof value === typeof bound && (value as number | bigint) < bound // checked by typeof
}

function totalOf(balances: BankBalances): bigint {
  return [...balances.values()].reduce((sum, balance) => sum + balance, 0n)
}

function balanceOf(balances: BankBalances, owner: string): bigint {
  return balances.get(owner) ?? 0n
}

function credited(balances: BankBalances, owner: string, amount: bigint): BankBalances {
  const next = new Map(balances)
  const balance = balanceOf(balances, owner) + amount
  if (balance === 0n) next.delete(owner)
  else next.set(owner, balance)
  return next
}

function isMethodOutput(output: unknown): output is MethodOutput {
  if (typeof output !== "object" || output === null || Object.keys(output).length !== 1) return false
  return "returned" in output || ("threw" in output && typeof output.threw === "string")
}

function isSame(a: MethodOutput, b: MethodOutput): boolean {
  if ("threw" in a || "threw" in b) return "threw" in a && "threw" in b && a.threw === b.threw
  return isEqual(a.returned, b.returned)
}

function isEqual(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true
  if (typeof a !== "object" || typeof b !== "object") return false
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, index) => isEqual(item, b[index]))
  return canonicalJsonOf(a) === canonicalJsonOf(b)
}
