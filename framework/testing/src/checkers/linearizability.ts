import { UnlinearizedCalls, NO_INDEX } from "./unlinearized-calls.ts"
import { type Operation, assertOperation } from "./history.ts"

/**
 * The sequential specification of an object: its behaviour when one client calls it at a time. States must be
 * immutable and never undefined. `step` must be a pure function.
 */
export interface SequentialModel<State, Input = unknown, Output = unknown> {
  /** Returns the state of the object `key` before any call. */
  initial(key: string): State
  /**
   * Returns the state after the call, or undefined if an object in `state` cannot return `output` for
   * `input`. An undefined `output` means that the result is unknown; the model must then return a state.
   */
  step(state: State, input: Input, output: Output | undefined): State | undefined
  /** Returns a string that identifies the state. Two states of one key with equal strings must be equal. */
  identify(state: State): string
  /**
   * Optional optimisation for histories with many operations whose outcome is unknown. Receives the inputs of
   * all calls on one key, and returns hints that let the linearizability search skip dead ends.
   */
  foresight?(inputs: ReadonlyArray<Input>): PruningHints<State, Input, Output>
}

/**
 * Lets the linearizability search skip states from which a result is unreachable. For example, a counter that
 * only grows can never return a smaller sum.
 */
export interface PruningHints<State, Input = unknown, Output = unknown> {
  /**
   * Returns true if a call with `input` can never return `output`, either in `state` or in any state
   * reachable from `state`. Returning false is always safe.
   */
  isPast(state: State, input: Input, output: Output): boolean
}

/**
 * The result of a linearizability check. A history is linearizable if each key's operations can be ordered so
 * that each takes effect atomically between its call and its return.
 */
export type LinearizabilityVerdict =
  | {
      /** Every key's operations are linearizable. */
      readonly _tag: "Linearizable"
      /** Number of operations checked. */
      readonly operations: number
      /** Number of model steps executed. */
      readonly steps: number
    }
  | {
      /** The operations of `key` are not linearizable. */
      readonly _tag: "NotLinearizable"
      /** The first key, in string order, that is not linearizable. */
      readonly key: string
      /**
       * The valid partial ordering that contains the most completed operations, among all orderings that the
       * search tried.
       */
      readonly longest: ReadonlyArray<Operation>
      /**
       * The completed operations that real-time order allows directly after the partial ordering in
       * `longest`. The model rejects each of these operations at that point.
       */
      readonly stuck: ReadonlyArray<Operation>
    }
  | {
      /** Inconclusive: the step budget ran out for `key`, and no violation was found for any other key. */
      readonly _tag: "OutOfSteps"
      /** The key whose check was inconclusive. */
      readonly key: string
      /** Number of model steps executed for this key. */
      readonly steps: number
    }

/**
 * Checks whether a history is linearizable (Herlihy & Wing 1990) with respect to a sequential model, using
 * only calls and returns.
 *
 * An operation that returns at the instant another is called counts as overlapping it. An operation without a
 * return may or may not have taken effect. The search is that of Wing & Gong 1993, with the memoisation of
 * Lowe 2017 and the partitioning by key of Horn & Kroening 2015, as in Porcupine.
 *
 * `stepsMax` limits the model steps per key (default: one million; may be exceeded slightly). The problem is
 * NP-complete: the search is exponential in the number of overlapping operations and in the number of
 * distinct indeterminate operations.
 *
 * Throws TypeError for an operation that {@link writeHistory} would reject.
 *
 * @example
 * ```ts
 * import { checkLinearizability, type SequentialModel } from "lockstep/testing"
 *
 * const counter: SequentialModel<number, number, number> = {
 *   initial: () => 0,
 *   step: (sum, add, result) => (result === undefined || result === sum + add ? sum + add : undefined),
 *   identify: (sum) => String(sum),
 * }
 * const history = [{ client: "c1", key: "a", call: 0, return: 5, input: 2, output: 2 }]
 * console.log(checkLinearizability(history, counter)._tag) // "Linearizable"
 * ```
 */
export function checkLinearizability<State, Input, Output>(
  operations: ReadonlyArray<Operation<Input, Output>>,
  model: SequentialModel<State, Input, Output>,
  options: { readonly stepsMax?: number } = {},
): LinearizabilityVerdict {
  let steps = 0
  let unfinished: LinearizabilityVerdict | undefined
  for (const [key, ofKey] of partition(operations)) {
    const search = new Search(key, ofKey, model)
    const verdict = search.run(options.stepsMax ?? STEPS_MAX)
    if (verdict._tag === "NotLinearizable") return verdict
    if (verdict._tag === "OutOfSteps") unfinished ??= verdict
    steps += search.steps
  }
  return unfinished ?? { _tag: "Linearizable", operations: operations.length, steps }
}

const STEPS_MAX = 1_000_000
/**
 * The search runs one quick pass for each of these limits, and then a pass without a limit. A limit caps how
 * many operations with an unknown outcome may be ordered consecutively. Each quick pass gets
 * `BOUNDED_PASS_STEP_SHARE` of the step budget.
 */
const INDETERMINATE_RUN_BOUNDS = [1, 2]
const BOUNDED_PASS_STEP_SHARE = 1 / 4
/** Number of upcoming calls to test against the model's pruning hints. */
const LOOKAHEAD_CALLS = 12

function partition<Input, Output>(
  operations: ReadonlyArray<Operation<Input, Output>>,
): ReadonlyArray<[string, ReadonlyArray<Operation<Input, Output>>]> {
  for (const operation of operations) assertOperation(operation)
  const partitions = Map.groupBy(operations, ({ key }) => key)
  return [...partitions].toSorted(([a], [b]) => (a < b ? -1 : 1))
}

/**
 * A node of the search: a partial linearization and the model state after it. An operation is "placed" if it
 * is part of that linearization. The rank of a completed operation is its index when sorted by return time.
 *
 * The placed completed operations are those with a rank below `first`, plus those listed in `ahead`. The next
 * operation to place must have started no later than the return of the operation with rank `first`.
 */
interface Configuration<State> {
  /** The parent node. Undefined for the root. */
  readonly before: Configuration<State> | undefined
  /** Id of the last call in this partial linearization, or {@link NO_INDEX} if the linearization is empty. */
  readonly placed: number
  readonly state: State
  /** The string that identifies `state`, as returned by the model's `identify` method. */
  readonly text: string
  /**
   * Rank (index in order of return time) of the earliest completed operation that is not yet in this partial
   * linearization.
   */
  readonly first: number
  /**
   * Ranks (indexes in order of return time) of the completed operations that are already in this partial
   * linearization although they returned after the operation `first`. Sorted in ascending order.
   */
  readonly ahead: ReadonlyArray<number>
  /** The operations with an unknown outcome that this partial linearization includes, as a bit set. */
  readonly spent: bigint
  /** Number of consecutive indeterminate operations at the end of this linearization. */
  readonly run: number
}

/** Depth-first search for a linearization of one key's operations. */
class Search<State, Input, Output> {
  steps = 0
  readonly #key: string
  readonly #model: SequentialModel<State, Input, Output>
  readonly #calls: UnlinearizedCalls<Input, Output>
  readonly #foresight: PruningHints<State, Input, Output> | undefined
  /**
   * The search nodes visited so far. A key encodes a node's linearized completed operations and its model
   * state. The value has one bit set per visit, which lists the operations with an unknown outcome that the
   * visit had linearized.
   */
  readonly #visited = new Map<string, Array<bigint>>()
  #runMax = 0
  #hitRunBound = false

  constructor(
    key: string,
    operations: ReadonlyArray<Operation<Input, Output>>,
    model: SequentialModel<State, Input, Output>,
  ) {
    this.#key = key
    this.#model = model
    this.#calls = new UnlinearizedCalls(operations)
    this.#foresight = model.foresight?.(operations.map(({ input }) => input))
  }

  /**
   * Searches for a linearization in several passes. The early passes limit how many operations with an
   * unknown outcome may be ordered consecutively, because most linearizations need few. A failed pass proves
   * that no linearization exists only if the pass never hit that limit.
   */
  run(stepsMax: number): LinearizabilityVerdict {
    for (const runMax of INDETERMINATE_RUN_BOUNDS) {
      const verdict = this.#pass(runMax, this.steps + stepsMax * BOUNDED_PASS_STEP_SHARE)
      if (verdict._tag === "Linearizable" || (verdict._tag === "NotLinearizable" && !this.#hitRunBound))
        return verdict
    }
    return this.#pass(Infinity, stepsMax)
  }

  #pass(runMax: number, stepsMax: number): LinearizabilityVerdict {
    const calls = this.#calls
    this.#visited.clear()
    calls.reset()
    this.#runMax = runMax
    this.#hitRunBound = false
    const initial = this.#initial()
    const path = [this.#successors(initial)]
    let current = initial
    let longest = initial
    while (current.first < calls.returned) {
      if (this.steps >= stepsMax) return { _tag: "OutOfSteps", key: this.#key, steps: this.steps }
      const next = path.at(-1)?.next()
      if (next === undefined) return this.#notLinearizable(longest)
      if (next.done === true) {
        path.pop()
        if (current.before === undefined) continue
        calls.restore(current.placed)
        current = current.before
      } else {
        current = next.value
        if (placedCountOf(current) > placedCountOf(longest)) longest = current
        calls.remove(current.placed)
        path.push(this.#successors(current))
      }
    }
    return { _tag: "Linearizable", operations: calls.count, steps: this.steps }
  }

  #initial(): Configuration<State> {
    const state = this.#model.initial(this.#key)
    const text = this.#model.identify(state)
    return { before: undefined, placed: NO_INDEX, state, text, first: 0, ahead: [], spent: 0n, run: 0 }
  }

  /**
   * Generates the child nodes in this order: operations that leave the state unchanged, operations that
   * change it (earliest return first), then indeterminate operations.
   */
  *#successors(current: Configuration<State>): Generator<Configuration<State>> {
    const changes: Array<Configuration<State>> = []
    const calls = this.#calls
    for (const id of calls.eligible(current.first)) {
      const successor = this.#place(current, id)
      if (successor === undefined) continue
      if (successor.text !== current.text) changes.push(successor)
      else if (this.#isNew(successor)) yield successor
    }
    changes.sort((a, b) => calls.rank(a.placed) - calls.rank(b.placed))
    for (const successor of changes) if (this.#isNew(successor)) yield successor
    for (const id of calls.eligibleIndeterminate(current.first)) {
      if (current.run >= this.#runMax) {
        this.#hitRunBound = true
        return
      }
      const successor = this.#placeIndeterminate(current, id)
      if (
        !this.#isOverwritten(current, successor) &&
        !this.#isDeadEnd(successor.state) &&
        this.#isNew(successor)
      )
        yield successor
    }
  }

  /**
   * Appends the completed operation `id` to the partial linearization and returns the new search node.
   * Returns undefined if the model rejects the operation.
   */
  #place(current: Configuration<State>, id: number): Configuration<State> | undefined {
    const state = this.#step(current.state, id)
    if (state === undefined) return undefined
    const { first, ahead } = withRank(current, this.#calls.rank(id))
    const text = this.#model.identify(state)
    return { before: current, placed: id, state, text, first, ahead, spent: current.spent, run: 0 }
  }

  /**
   * Appends the operation `id`, whose outcome is unknown, to the partial linearization and returns the new
   * search node.
   */
  #placeIndeterminate(current: Configuration<State>, id: number): Configuration<State> {
    const state = this.#step(current.state, id)
    if (state === undefined)
      throw new TypeError(
        "The model's step() returned undefined for a call whose output is unknown. When the `output` argument is undefined, step() must return the next state.",
      )
    const { first, ahead, run } = current
    const spent = current.spent | (1n << BigInt(id - this.#calls.returned))
    const text = this.#model.identify(state)
    return { before: current, placed: id, state, text, first, ahead, spent, run: run + 1 }
  }

  #step(state: State, id: number): State | undefined {
    this.steps++
    const { input, output } = this.#calls.operation(id)
    return this.#model.step(state, input, output)
  }

  /**
   * Returns whether this indeterminate call erases the effect of the indeterminate call just before it, like
   * one write overwriting another. If so, the branch is redundant: the search reaches the same state without
   * the earlier call, and can still place that call later.
   */
  #isOverwritten(current: Configuration<State>, { placed, text }: Configuration<State>): boolean {
    if (current.before === undefined || current.run === 0) return false
    const without = this.#step(current.before.state, placed)
    return without !== undefined && this.#model.identify(without) === text
  }

  /**
   * Returns whether the model's pruning hints show that one of the next calls can never return its recorded
   * result, starting from `state`.
   */
  #isDeadEnd(state: State): boolean {
    const foresight = this.#foresight
    if (foresight === undefined) return false
    return this.#calls.first(LOOKAHEAD_CALLS).some((id) => {
      const { input, output } = this.#calls.operation(id)
      return output !== undefined && foresight.isPast(state, input, output)
    })
  }

  /**
   * Records a visit to a search node, and returns whether the node is worth exploring. Returns false if an
   * earlier node had the same model state and completed operations, and used only a subset of this node's
   * unknown-outcome operations. The earlier node could reach everything that this node can.
   */
  #isNew({ first, ahead, text, spent }: Configuration<State>): boolean {
    const point = `${first}:${ahead.join()}:${text}`
    const visits = this.#visited.get(point)
    if (visits === undefined) this.#visited.set(point, [spent])
    else if (visits.some((visit) => (visit & spent) === visit)) return false
    else visits.push(spent)
    return true
  }

  #notLinearizable(longest: Configuration<State>): LinearizabilityVerdict {
    const calls = this.#calls
    const placed: Array<number> = []
    for (let at = longest; at.before !== undefined; at = at.before) placed.push(at.placed)
    calls.reset()
    for (const id of placed) calls.remove(id)
    const stuck = calls.eligible(longest.first).map((id) => calls.operation(id))
    const order = placed.toReversed().map((id) => calls.operation(id))
    return { _tag: "NotLinearizable", key: this.#key, longest: order, stuck }
  }
}

function placedCountOf({ first, ahead }: Configuration<unknown>): number {
  return first + ahead.length
}

function withRank(
  { first, ahead }: Configuration<unknown>,
  rank: number,
): { readonly first: number; readonly ahead: ReadonlyArray<number> } {
  if (rank !== first) {
    const place = ahead.findIndex((other) => other > rank)
    return { first, ahead: ahead.toSpliced(place === -1 ? ahead.length : place, 0, rank) }
  }
  let gap = 0
  while (ahead[gap] === first + 1 + gap) gap++
  return { first: first + 1 + gap, ahead: ahead.slice(gap) }
}
