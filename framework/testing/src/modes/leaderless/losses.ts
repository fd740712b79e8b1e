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

/** How often somebody looks whether what was overlooked is back, milliseconds. */
const LOOK_MS = 1000

/** What disks have lost, and which promises end with that: deed by deed. */
export class Losses {
  /** w disks that had them were without them at one time. */
  readonly forfeited = new Set<string>()
  /** By deed: from when it was forfeited, until all its owners had it. */
  readonly #overlooked = new Map<string, Array<Period>>()
  readonly #ownersOf: (key: string) => ReadonlyArray<string>
  readonly #world: World<LeaderlessScenario>
  readonly #chronicle: Chronicle
  /** By replica: what it had, and is not known to have again. */
  readonly #lost = new Map<number, ReadonlySet<string>>()
  /** They have not started since: what seems to be on their disks may be rotten. */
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

  /** A disk is about to lose something. */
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

  /** A replica starts. Returns whether its disk has lost something since its last start. */
  begins(replica: number): boolean {
    return this.#robbed.delete(replica)
  }

  /** From now on its disk counts as whole. A sloppy or moving copy is not fetched again where quorums do not overlap. */
  recovered(replica: number): void {
    if (promisesOf(this.#world.scenario.setting).isFresh) this.#lost.delete(replica)
  }

  /** Whether this call is allowed to miss the deed. */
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
