import { ReadIndex, type ReadSet } from "@lockstep/actor"
import { copyString, invariant } from "@lockstep/core"
import { compareStarts, type Run, type Runs } from "../../outbox/runs.ts"
import { ownerOf } from "../../outbox/timers.ts"

/** An actor gets an index at this many open runs, and loses it at half as many. */
const INDEXED_RUNS_MIN = 8
/** The reads that one partition remembers. The conditions of further runs are evaluated after each command. */
const READS_MAX = 200_000

type ActorName = Pick<Run, "type" | "key">

/** The runs of one actor that wait in an `until`. Each is either stale or has its reads in the index. */
interface ActorIndex {
  /** Oldest first. */
  readonly all: Array<Run>
  readonly stale: Set<Run>
  readonly reads: ReadIndex<Run>
}

/** Some of an actor's waiting runs, oldest first, with their positions among all `count` of them. */
interface RunSelection {
  readonly selected: ReadonlyArray<readonly [position: number, run: Run]>
  readonly count: number
}

/**
 * Finds the runs whose conditions a command may have made true. It is a cache, and differs between replicas: it omits
 * only runs whose conditions were false, and have read nothing that has changed since.
 */
export class WaitingRuns {
  readonly #runs: Runs
  readonly #actors = new Map<string, ActorIndex>()
  #readCount = 0

  constructor(runs: Runs) {
    this.#runs = runs
    runs.observer = { added: (run) => this.#add(run), removed: (run) => this.#remove(run) }
  }

  clear(): void {
    this.#actors.clear()
    this.#readCount = 0
  }

  selectAll(actor: ActorName): RunSelection {
    const all = this.#indexOf(actor)?.all ?? this.#runs.openOf(actor, isWatching)
    return { selected: [...all.entries()], count: all.length }
  }

  /** Returns undefined for an actor with few runs. `stateOf` returns a run's actor, unless that is frozen. */
  selectStale(actor: ActorName, stateOf: (run: Run) => object | undefined): RunSelection | undefined {
    const index = this.#indexOf(actor)
    if (index?.all[0] === undefined) return undefined
    const { all, stale, reads } = index
    if (stale.size < all.length)
      for (const run of reads.changedReaders(stateOf(index.all[0]))) {
        this.#readCount -= reads.delete(run)
        stale.add(run)
      }
    const selected = Array.from(stale, (run) => [positionOf(run, all), run] as const)
    return { selected: selected.toSorted(([a], [b]) => a - b), count: all.length }
  }

  /** Notes that the conditions of a run from the last `selectStale` are false after these reads. */
  remember(run: Run, { reads }: ReadSet): void {
    if (reads === undefined || this.#readCount + reads.length > READS_MAX) return
    const index = this.#actors.get(ownerOf(run))
    if (index?.stale.delete(run) !== true) return
    index.reads.add(run, reads)
    this.#readCount += reads.length
  }

  #indexOf(actor: ActorName): ActorIndex | undefined {
    if (this.#runs.openCountOf(actor) < INDEXED_RUNS_MIN) return undefined
    const known = this.#actors.get(ownerOf(actor))
    if (known !== undefined) return known
    const all = [...this.#runs.openOf(actor, isWatching)]
    const index = { all, stale: new Set(all), reads: new ReadIndex<Run>() }
    this.#actors.set(copyString(ownerOf(actor)), index) // the key may be a slice that retains a whole log entry
    return index
  }

  #add(run: Run): void {
    const index = run.isWatching ? this.#actors.get(ownerOf(run)) : undefined
    index?.all.splice(positionOf(run, index.all), 0, run)
    index?.stale.add(run)
  }

  #remove(run: Run): void {
    const index = this.#actors.size > 0 ? this.#actors.get(ownerOf(run)) : undefined
    if (index === undefined) return
    if (this.#runs.openCountOf(run) <= INDEXED_RUNS_MIN / 2) {
      for (const one of index.all) this.#readCount -= index.reads.delete(one)
      this.#actors.delete(ownerOf(run))
    } else if (run.isWatching) {
      const [removed] = index.all.splice(positionOf(run, index.all), 1)
      invariant(removed === run, "the index of waiting runs follows their rows")
      index.stale.delete(run)
      this.#readCount -= index.reads.delete(run)
    }
  }
}

function isWatching(run: Run): boolean {
  return run.isWatching
}

/** Returns the position of the first run that is not older. */
function positionOf(run: Run, sorted: ReadonlyArray<Run>): number {
  let [low, high] = [0, sorted.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (compareStarts(sorted[middle] ?? run, run) < 0) low = middle + 1
    else high = middle
  }
  return low
}
