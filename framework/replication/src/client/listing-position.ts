import { Partition, PARTITIONS_MAX } from "@lockstep/core"

/** The partitions `partition`, `partition + step` and so on, below `partitions`. Each is listed from the cursor `at`. */
interface ListedRange {
  readonly partition: Partition
  readonly step: number
  /** The number of partitions under which each of them lists its own keys. */
  readonly partitions: number
  readonly at: string
}

/**
 * The rest of a listing of keys. All partitions order their keys alike, so when one has split, the listing continues at
 * the same cursor in the parent and in each child.
 */
export class ListingPosition {
  /** The current range comes first. A split adds one, so their number is logarithmic in that of the partitions. */
  readonly #ranges: ReadonlyArray<ListedRange>

  static start(partitions: number, partition = Partition(0)): ListingPosition {
    return new ListingPosition([{ partition, step: 1, partitions, at: "" }])
  }

  /** Reads the result of `format()`. Returns undefined if the text is malformed. */
  static parse(text: string): ListingPosition | undefined {
    let ranges: unknown
    try {
      ranges = JSON.parse(text)
    } catch {
      return undefined // the text is a caller's
    }
    if (!Array.isArray(ranges) || ranges.length === 0 || !ranges.every(isFormattedRange)) return undefined
    return new ListingPosition(
      ranges.map(([partition, step, partitions, at]) => ({
        partition: Partition(partition),
        step,
        partitions,
        at,
      })),
    )
  }

  private constructor(ranges: ReadonlyArray<ListedRange>) {
    this.#ranges = ranges.filter(({ partition, partitions }) => partition < partitions)
  }

  /** The request for the next page. Undefined after the last. */
  get request(): Omit<ListedRange, "step"> | undefined {
    return this.#ranges[0]
  }

  /** Whether a group with this number of partitions has all that the listing will visit. */
  fits(count: number): boolean {
    return this.#ranges.every(({ partitions }) => count % partitions === 0)
  }

  /** Returns the position at a later cursor of the current partition. Null ends that partition. */
  after(at: string | null): ListingPosition {
    return this.#replacePartition((range) => (at === null ? [] : [{ ...range, step: range.partitions, at }]))
  }

  /** Returns the position after the current partition has answered `Moved`, or undefined if no split explains its count. */
  afterSplit(partitions: number): ListingPosition | undefined {
    const step = this.request?.partitions ?? partitions
    if (partitions <= step || partitions % step !== 0) return undefined
    return this.#replacePartition((range) => [{ ...range, step, partitions }])
  }

  format(): string {
    return JSON.stringify(
      this.#ranges.map(({ partition, step, partitions, at }) => [partition, step, partitions, at]),
    )
  }

  #replacePartition(replace: (range: ListedRange) => ReadonlyArray<ListedRange>): ListingPosition {
    const [range, ...later] = this.#ranges
    if (range === undefined) return this
    return new ListingPosition([
      ...replace(range),
      { ...range, partition: Partition(range.partition + range.step) },
      ...later,
    ])
  }
}

function isFormattedRange(value: unknown): value is [number, number, number, string] {
  if (!Array.isArray(value) || !value.slice(0, 3).every(Number.isInteger)) return false
  const [partition, step, partitions, at] = value
  const isInBounds = partition >= 0 && partition < partitions && partitions <= PARTITIONS_MAX
  return isInBounds && step > 0 && partitions % step === 0 && typeof at === "string"
}
