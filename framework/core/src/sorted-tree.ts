/** Compares an item with a key: negative if the item comes first. */
type KeyComparator<T, Key> = (item: T, key: Key) => number

/**
 * Defines an aggregate over all items of a tree, such as a sum. Each subtree caches its aggregate value.
 * After a change, only the subtrees on the path to the changed item are recomputed.
 */
export interface TreeAggregator<T, Value> {
  readonly of: (item: T) => Value
  readonly combine: (values: ReadonlyArray<Value>) => Value
}

const FANOUT = 32
/**
 * Minimum number of items for which a tree caches its summaries (aggregates such as sums). Smaller trees
 * recompute them, which saves memory: there may be many such trees, most holding a single value.
 */
const CACHED_ITEMS_MIN = 4

/**
 * An immutable B+ tree. A change copies one path and shares the rest, so a snapshot is free. Nodes are split
 * when full and dropped when empty, but never merged.
 */
export class SortedTree<T> {
  /**
   * In a leaf node, the items themselves. In a branch node, the first item of each child, used as a search
   * key.
   */
  readonly #items: ReadonlyArray<T>
  readonly #children: ReadonlyArray<SortedTree<T>> | undefined
  #summaries: Map<object, unknown> | undefined

  private constructor(items: ReadonlyArray<T>, children?: ReadonlyArray<SortedTree<T>>) {
    this.#items = items
    this.#children = children
  }

  static of<T>(sorted: ReadonlyArray<T>): SortedTree<T> {
    return new SortedTree(sorted).#asRoot()
  }

  get isEmpty(): boolean {
    return this.#items.length === 0
  }

  get all(): ReadonlyArray<T> {
    return this.#children?.flatMap((child) => child.all) ?? this.#items
  }

  /**
   * Iterates over the items from `low` up to, but without, `high`. With `filter`, it returns only the items whose
   * aggregate value is true, and skips each subtree whose value is false.
   */
  *between<Key>(
    range: { readonly low: Key; readonly high: Key },
    direction: "forward" | "reverse",
    compare: KeyComparator<T, Key>,
    filter?: TreeAggregator<T, boolean>,
  ): Generator<T, undefined> {
    if (this.isEmpty || (filter !== undefined && !this.summarize(filter))) return
    const first = childIndex(this.#search(range.low, compare))
    const last = childIndex(this.#search(range.high, compare))
    for (let i = first; i <= last; i++) {
      const at = direction === "forward" ? i : first + last - i
      const [item, child] = [this.#items[at] as T, this.#children?.[at]] // in bounds
      if (child !== undefined) yield* child.between(range, direction, compare, filter)
      else if (filter?.of(item) === false) continue
      else if (compare(item, range.low) >= 0 && compare(item, range.high) < 0) yield item
    }
  }

  /** The first item that passes the test. */
  find(test: (item: T) => boolean): T | undefined {
    if (this.#children === undefined) return this.#items.find(test)
    for (const child of this.#children) {
      const found = child.find(test)
      if (found !== undefined) return found
    }
    return undefined
  }

  get<Key>(key: Key, compare: KeyComparator<T, Key>): T | undefined {
    const at = this.#search(key, compare)
    if (this.#children !== undefined) return this.#children[childIndex(at)]?.get(key, compare)
    return at < 0 ? undefined : this.#items[at]
  }

  /** Returns a tree with the item for `key` added or replaced, or removed if `item` is undefined. */
  with<Key>(key: Key, item: T | undefined, compare: KeyComparator<T, Key>): SortedTree<T> {
    return this.#with(key, item, compare).#asRoot()
  }

  summarize<Value>(summary: TreeAggregator<T, Value>): Value {
    const cached = this.#summaries?.get(summary)
    if (cached !== undefined) return cached as Value // stored below
    const value = summary.combine(
      this.#children?.map((child) => child.summarize(summary)) ?? this.#items.map(summary.of),
    )
    if (this.#items.length >= CACHED_ITEMS_MIN) (this.#summaries ??= new Map()).set(summary, value)
    return value
  }

  /**
   * Returns the items for which `test` accepts the item's aggregate value, as computed by `summary`. Skips a
   * whole subtree if `test` rejects the subtree's aggregate value.
   */
  select<Value>(summary: TreeAggregator<T, Value>, test: (value: Value) => boolean): ReadonlyArray<T> {
    if (this.#children === undefined) return this.#items.filter((item) => test(summary.of(item)))
    return this.#children.flatMap((child) =>
      test(child.summarize(summary)) ? child.select(summary, test) : [],
    )
  }

  /**
   * Returns the items added and removed since `earlier`, compared by identity. Shared subtrees are skipped.
   */
  diff(earlier: SortedTree<T>): Record<"added" | "removed", ReadonlyArray<T>> {
    let ours: ReadonlyArray<SortedTree<T>> = [this]
    let theirs: ReadonlyArray<SortedTree<T>> = [earlier]
    while ([...ours, ...theirs].some((node) => node.#children !== undefined))
      [ours, theirs] = unshared(ours, theirs, (node) => node.#children ?? [node])
    const [added, removed] = unshared(ours, theirs, (node) => node.#items)
    return { added, removed }
  }

  /**
   * Binary search. Returns the key's index or, if the key is missing, the bitwise complement of its insertion
   * index.
   */
  #search<Key>(key: Key, compare: KeyComparator<T, Key>): number {
    let low = 0
    let high = this.#items.length
    while (low < high) {
      const middle = (low + high) >>> 1
      const item = this.#items[middle] as T // in bounds
      const order = compare(item, key)
      if (order === 0) return middle
      if (order < 0) low = middle + 1
      else high = middle
    }
    return ~low
  }

  /** Like `with`, but the returned node may be empty or overfull. */
  #with<Key>(key: Key, item: T | undefined, compare: KeyComparator<T, Key>): SortedTree<T> {
    const items = this.#items
    const at = this.#search(key, compare)
    if (this.#children === undefined) {
      if (item === undefined) return at < 0 ? this : new SortedTree(items.toSpliced(at, 1))
      return new SortedTree(at < 0 ? items.toSpliced(~at, 0, item) : withItemAt(items, at, item))
    }
    const index = childIndex(at)
    const child = this.#children[index] as SortedTree<T> // a branch is never empty
    const nodes = child.#with(key, item, compare).#split()
    if (nodes.length === 0 && items.length === 1) return new SortedTree<T>([])
    return new SortedTree(
      items.toSpliced(index, 1, ...SortedTree.#firsts(nodes)),
      this.#children.toSpliced(index, 1, ...nodes),
    )
  }

  #asRoot(): SortedTree<T> {
    if (this.#items.length <= FANOUT) return this
    const nodes = this.#split()
    return new SortedTree(SortedTree.#firsts(nodes), nodes).#asRoot()
  }

  /**
   * Splits this node into nodes of at most `FANOUT` items each. Returns an empty array if this node is empty.
   */
  #split(): ReadonlyArray<SortedTree<T>> {
    const { length } = this.#items
    if (length <= FANOUT) return length === 0 ? [] : [this]
    const size = Math.ceil(length / Math.ceil(length / FANOUT))
    const nodes: Array<SortedTree<T>> = []
    for (let at = 0; at < length; at += size)
      nodes.push(new SortedTree(this.#items.slice(at, at + size), this.#children?.slice(at, at + size)))
    return nodes
  }

  static #firsts<T>(nodes: ReadonlyArray<SortedTree<T>>): ReadonlyArray<T> {
    return nodes.map((node) => node.#items[0] as T) // no child is empty
  }
}

function childIndex(found: number): number {
  return found < 0 ? Math.max(~found - 1, 0) : found
}

/** A faster equivalent of `Array.prototype.with`. */
export function withItemAt<T>(items: ReadonlyArray<T>, index: number, item: T): ReadonlyArray<T> {
  const copy = items.slice()
  copy[index] = item
  return copy
}

/**
 * Compares two trees and returns the contents found only in `ours` and the contents found only in `theirs`.
 */
function unshared<Node, Content>(
  ours: ReadonlyArray<Node>,
  theirs: ReadonlyArray<Node>,
  contentsOf: (node: Node) => ReadonlyArray<Content>,
): readonly [ReadonlyArray<Content>, ReadonlyArray<Content>] {
  const left = new Set<Content>()
  for (const node of theirs) for (const content of contentsOf(node)) left.add(content)
  return [ours.flatMap((node) => contentsOf(node).filter((content) => !left.delete(content))), [...left]]
}
