import type { CallRecord } from "../../cluster/caller.ts"
import type { WriteOp } from "../../crdt/write-ops.ts"
import type { World } from "../../simulator/world.ts"
import type { WriteOpRecorder } from "./write-op-recorder.ts"
import { diskContentsAsText } from "./rows.ts"
import { type LeaderlessScenario, guaranteesOf } from "./scenario.ts"

interface Period {
  readonly fromMs: number
  untilMs: number
}

/** Interval between checks of whether a lost write is back on all its owners. */
const POLL_MS = 1000

/** Tracks the writes that each disk has lost, and the durability and freshness guarantees that this voids. */
export class DiskLossTracker {
  /**
   * Ids of the writes that may be lost for good, because w disks that had them were missing them at the same
   * time.
   */
  readonly forfeited = new Set<string>()
  /**
   * By write id: the periods in which calls may miss the write, from its loss on w disks until all its owners
   * have it.
   */
  readonly #excusedPeriods = new Map<string, Array<Period>>()
  readonly #ownersOf: (key: string) => ReadonlyArray<string>
  readonly #world: World<LeaderlessScenario>
  readonly #recorder: WriteOpRecorder
  /** By replica: the ids of the writes that it lost and is not known to have recovered. */
  readonly #lost = new Map<number, ReadonlySet<string>>()
  /** Replicas that have not restarted since a disk fault. Their disk contents may be corrupt. */
  readonly #damaged = new Set<number>()

  constructor(
    world: World<LeaderlessScenario>,
    recorder: WriteOpRecorder,
    ownersOf: (key: string) => ReadonlyArray<string>,
  ) {
    this.#ownersOf = ownersOf
    this.#world = world
    this.#recorder = recorder
  }

  /** Must be called just before a fault destroys data on the replica's disk. */
  onDiskLoss(replica: number): void {
    for (const other of this.#lost.keys()) this.#lost.set(other, new Set(this.#stillMissing(other)))
    const text = this.#textOn(replica)
    const had = [...this.#recorder.ops.keys()].filter((deed) => text.includes(deed))
    const lost = new Set([...had, ...(this.#lost.get(replica) ?? [])])
    const all = [...this.#lost.set(replica, lost).values()]
    const { w } = this.#world.scenario.setting
    const forfeited = had.filter((deed) => all.filter((ops) => ops.has(deed)).length >= w)
    this.#damaged.add(replica)
    for (const deed of forfeited) this.forfeited.add(deed)
    this.#startExcusedPeriods(forfeited)
  }

  /** Records a replica start. Returns whether its disk has lost data since its previous start. */
  onReplicaStart(replica: number): boolean {
    return this.#damaged.delete(replica)
  }

  /**
   * Treats the replica's disk as complete again, if quorums overlap. Otherwise recovery does not refetch
   * sloppy or moving copies, so its losses still count.
   */
  onRecovered(replica: number): void {
    if (guaranteesOf(this.#world.scenario.setting).isFresh) this.#lost.delete(replica)
  }

  /** Returns whether disk losses allow this call to miss the write with id `deed`. */
  excuses(deed: string, { calledAtMs, returnedAtMs = Infinity }: CallRecord): boolean {
    return (
      this.#excusedPeriods
        .get(deed)
        ?.some(({ fromMs, untilMs }) => fromMs <= returnedAtMs && calledAtMs <= untilMs) === true
    )
  }

  #startExcusedPeriods(ops: ReadonlyArray<string>): void {
    const fromMs = this.#world.schedule.nowMs
    const periods = new Map(this.#recorder.lookUp(ops).map((deed) => [deed, { fromMs, untilMs: Infinity }]))
    for (const [{ deed }, period] of periods)
      this.#excusedPeriods.set(deed, [...(this.#excusedPeriods.get(deed) ?? []), period])
    this.#watch(periods)
  }

  #watch(periods: Map<WriteOp, Period>): void {
    const { replicas, schedule, isOver } = this.#world
    if (periods.size === 0 || isOver) return
    schedule.after(POLL_MS, "a look at the disks", () => {
      const texts = new Map<string, string>(replicas.map(({ replica }, i) => [replica, this.#textOn(i)]))
      for (const [deed, period] of periods)
        if (this.#ownersOf(deed.key).every((owner) => texts.get(owner)?.includes(deed.deed))) {
          period.untilMs = schedule.nowMs
          periods.delete(deed)
        }
      this.#watch(periods)
    })
  }

  #stillMissing(replica: number): ReadonlyArray<string> {
    const text = this.#textOn(replica)
    return [...(this.#lost.get(replica) ?? [])].filter((deed) => !text.includes(deed))
  }

  #textOn(replica: number): string {
    return this.#damaged.has(replica) ? "" : diskContentsAsText(this.#world.disks[replica])
  }
}
