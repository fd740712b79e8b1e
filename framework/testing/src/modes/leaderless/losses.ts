import type { CallRecord } from "../../cluster/caller.ts"
import type { Deed } from "../../crdt/deeds.ts"
import type { World } from "../../simulator/world.ts"
import type { Chronicle } from "./chronicle.ts"
import { textOn } from "./rows.ts"
import { type LeaderlessScenario, promisesOf } from "./scenario.ts"

interface Period {
  readonly fromMs: number
  untilMs: number
}

/** Interval between checks of whether a lost write is back on all its owners. */
const LOOK_MS = 1000

/** Tracks the writes that each disk has lost, and the durability and freshness guarantees that this voids. */
export class Losses {
  /**
   * Ids of the writes that may be lost for good, because w disks that had them were missing them at the same
   * time.
   */
  readonly forfeited = new Set<string>()
  /**
   * By write id: the periods in which calls may miss the write, from its loss on w disks until all its owners
   * have it.
   */
  readonly #overlooked = new Map<string, Array<Period>>()
  readonly #ownersOf: (key: string) => ReadonlyArray<string>
  readonly #world: World<LeaderlessScenario>
  readonly #chronicle: Chronicle
  /** By replica: the ids of the writes that it lost and is not known to have recovered. */
  readonly #lost = new Map<number, ReadonlySet<string>>()
  /** Replicas that have not restarted since a disk fault. Their disk contents may be corrupt. */
  readonly #robbed = new Set<number>()

  constructor(
    world: World<LeaderlessScenario>,
    chronicle: Chronicle,
    ownersOf: (key: string) => ReadonlyArray<string>,
  ) {
    this.#ownersOf = ownersOf
    this.#world = world
    this.#chronicle = chronicle
  }

  /** Must be called just before a fault destroys data on the replica's disk. */
  robs(replica: number): void {
    for (const other of this.#lost.keys()) this.#lost.set(other, new Set(this.#lacking(other)))
    const text = this.#textOn(replica)
    const had = [...this.#chronicle.deeds.keys()].filter((deed) => text.includes(deed))
    const lost = new Set([...had, ...(this.#lost.get(replica) ?? [])])
    const all = [...this.#lost.set(replica, lost).values()]
    const { w } = this.#world.scenario.setting
    const forfeited = had.filter((deed) => all.filter((deeds) => deeds.has(deed)).length >= w)
    this.#robbed.add(replica)
    for (const deed of forfeited) this.forfeited.add(deed)
    this.#overlook(forfeited)
  }

  /** Records a replica start. Returns whether its disk has lost data since its previous start. */
  begins(replica: number): boolean {
    return this.#robbed.delete(replica)
  }

  /**
   * Treats the replica's disk as complete again, if quorums overlap. Otherwise recovery does not refetch
   * sloppy or moving copies, so its losses still count.
   */
  recovered(replica: number): void {
    if (promisesOf(this.#world.scenario.setting).isFresh) this.#lost.delete(replica)
  }

  /** Returns whether disk losses allow this call to miss the write with id `deed`. */
  excuses(deed: string, { calledAtMs, returnedAtMs = Infinity }: CallRecord): boolean {
    return (
      this.#overlooked
        .get(deed)
        ?.some(({ fromMs, untilMs }) => fromMs <= returnedAtMs && calledAtMs <= untilMs) === true
    )
  }

  #overlook(deeds: ReadonlyArray<string>): void {
    const fromMs = this.#world.schedule.nowMs
    const periods = new Map(this.#chronicle.named(deeds).map((deed) => [deed, { fromMs, untilMs: Infinity }]))
    for (const [{ deed }, period] of periods)
      this.#overlooked.set(deed, [...(this.#overlooked.get(deed) ?? []), period])
    this.#watch(periods)
  }

  #watch(periods: Map<Deed, Period>): void {
    const { replicas, schedule, isOver } = this.#world
    if (periods.size === 0 || isOver) return
    schedule.after(LOOK_MS, "a look at the disks", () => {
      const texts = new Map<string, string>(replicas.map(({ replica }, i) => [replica, this.#textOn(i)]))
      for (const [deed, period] of periods)
        if (this.#ownersOf(deed.key).every((owner) => texts.get(owner)?.includes(deed.deed))) {
          period.untilMs = schedule.nowMs
          periods.delete(deed)
        }
      this.#watch(periods)
    })
  }

  #lacking(replica: number): ReadonlyArray<string> {
    const text = this.#textOn(replica)
    return [...(this.#lost.get(replica) ?? [])].filter((deed) => !text.includes(deed))
  }

  #textOn(replica: number): string {
    return this.#robbed.has(replica) ? "" : textOn(this.#world.disks[replica])
  }
}
