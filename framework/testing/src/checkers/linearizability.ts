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
   * Applies one call with the given `input` to `state`, and returns the next state. Returns undefined if the
   * call could not have produced `output` in that state. If `output` is undefined, the call's result is
   * unknown, and this method must return a state.
   */
  step(state: State, input: Input, output: Output | undefined): State | undefined
  /**
   * Returns a string that identifies the state. Different states of the same object must have different
   * strings.
   */
  identify(state: State): string
  /**
   * Optional optimisation for histories with many operations whose outcome is unknown. Receives the inputs of
   * all calls on one key, and returns hints that let the linearizability search skip dead ends.
   */
  foresight?(inputs: ReadonlyArray<Input>): PruningHints<State, Input, Output>
}

/**
 * Lets the linearizability search abandon a state early, if a recorded result can never occur from that
 * state. For example, a counter that only grows can never return less than its current value.
 */
interface PruningHints<State, Input = unknown, Output = unknown> {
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
       * The longest valid sequence of operations that the search found before it got stuck. Length is
       * measured by the number of completed operations.
       */
      readonly longest: ReadonlyArray<Operation>
      /**
       * The completed operations that could come next after the sequence in `longest`, judging by their call
       * and return times. The model rejects every one of them as the next operation.
       */
      readonly stuck: ReadonlyArray<Operation>
    }
  | {
      /**
       * The check is inconclusive. The search reached its step limit for `key`, and found no violation for
       * any other key.
       */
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
 * Limits on how many operations with an unknown outcome the search may place in a row. The search runs one
 * quick pass with each limit, and then a final pass without a limit. Each quick pass may use the fraction
 * `BOUNDED_PASS_STEP_SHARE` of the total number of steps allowed.
 */
const INDETERMINATE_RUN_BOUNDS = [1, 2]
const BOUNDED_PASS_STEP_SHARE = 1 / 4
/**
 * Number of not yet ordered calls that the search examines to detect a dead end. At a dead end, the model
 * shows that one of these calls can never return its recorded result.
 */
const LOOKAHEAD_CALLS = 12

function partition<Input, Output>(
  operations: ReadonlyArray<Operation<Input, Output>>,
): ReadonlyArray<[string, ReadonlyArray<Operation<Input, Output>>]> {
  for (const operation of operations) assertOperation(operation)
  const partitions = Map.groupBy(operations, ({ key }) => key)
  return [...partitions].toSorted(([a], [b]) => (a < b ? -1 : 1))
}

/**
 * A node of the search: a partial linearization (the operations ordered so far), and the model state after
 * those operations.
 *
 * Completed operations are numbered in order of return time, and that number is called the rank. The node
 * includes every completed operation with a rank below `first`, and also the ranks listed in `ahead`.
 *
 * The operation with rank `first` is therefore the earliest to return among those not yet ordered. An
 * operation may be ordered next only if it started no later than that return.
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
   * Among the completed operations that the search has not ordered yet, the one that returned first. The
   * value is that operation's index when all completed operations are sorted by return time.
   */
  readonly first: number
  /**
   * The completed operations that the search has already ordered, although they returned later than the still
   * unordered operation `first`. Each value is an operation's index when all completed operations are sorted
   * by return time. The values are in ascending order.
   */
  readonly ahead: ReadonlyArray<number>
  /** The operations with an unknown outcome that this partial linearization includes, as a bit set. */
  readonly spent: bigint
  /** Number of consecutive operations with an unknown outcome at the end of this partial linearization. */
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
   * The search nodes visited so far. Each map key encodes a model state and the set of completed operations
   * ordered so far. The map value has one bit mask for each visit with that key. The mask identifies the
   * operations with an unknown outcome that were ordered in that visit.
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
   * unknown outcome may be placed in a row, because most linearizations need only a few.
   *
   * If a pass fails without ever reaching its limit, no linearization exists. If a pass fails after reaching
   * its limit, the search continues with the next pass.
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
   * Generates the child nodes of a search node. Each child appends one more operation. Completed operations
   * that leave the state unchanged are tried first. Next come completed operations that change the state, in
   * order of return time. Operations with an unknown outcome are tried last.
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
   * Returns whether the newly placed call erases the effect of the call just before it, as when one write
   * overwrites another. Applies only if both calls have an unknown outcome.
   *
   * If the effect is erased, this branch of the search is redundant. Another branch reaches the same state
   * without the earlier call, and can still place the earlier call later.
   */
  #isOverwritten(current: Configuration<State>, { placed, text }: Configuration<State>): boolean {
    if (current.before === undefined || current.run === 0) return false
    const without = this.#step(current.before.state, placed)
    return without !== undefined && this.#model.identify(without) === text
  }

  /**
   * Returns true if the search cannot succeed from `state`. That is the case if the model's pruning hints
   * show that one of the next few completed calls can never return its recorded result.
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
   * Records a visit to a search node, and returns whether the node is worth exploring.
   *
   * The search compares the node with earlier nodes that had the same model state and had ordered the same
   * completed operations. Such nodes differ only in which operations with an unknown outcome they have used.
   * If an earlier node used a subset of the ones that this node uses, the result is false. That earlier node
   * could reach everything that this node can.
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
