import type { CallRecord } from "../../cluster/caller.ts"
import type { WriteOp } from "../../crdt/write-ops.ts"
import type { World } from "../../simulator/world.ts"
import type { WriteOpRecorder } from "./write-op-recorder.ts"
import { diskContentsAsText } from "./rows.ts"
import { type LeaderlessScenario, quorumGuaranteesOf } from "./scenario.ts"

interface Period {
  readonly fromMs: number
  untilMs: number
}

/**
 * Interval at which the tracker checks whether a lost write is stored again on every replica that owns the
 * write's key.
 */
const POLL_MS = 1000

/**
 * Tracks the writes that each replica's disk has lost. Checkers use this to tell when disk losses
 * legitimately make a write disappear or a read stale.
 */
export class DiskLossTracker {
  /**
   * Ids of the writes that the group is allowed to lose permanently. A write is added when w disks have lost
   * the write and none of those disks has got it back yet. Here w is the size of the write quorum.
   */
  readonly forfeited = new Set<string>()
  /**
   * For each write id, the periods in which a call is allowed not to see the write. A period starts when the
   * number of disks that have lost the write reaches the write quorum size. The period ends when all replicas
   * that are responsible for the written actor store the write again.
   */
  readonly #excusedPeriods = new Map<string, Array<Period>>()
  readonly #ownersOf: (key: string) => ReadonlyArray<string>
  readonly #world: World<LeaderlessScenario>
  readonly #recorder: WriteOpRecorder
  /** For each replica index, the ids of the writes that the replica's disk lost and may still be missing. */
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
   * Called when a replica has finished recovering from a disk loss. If read and write quorums always overlap,
   * the tracker assumes that the replica has got all its lost writes back.
   *
   * With other quorum settings, the tracker keeps treating those writes as missing from this disk, because
   * recovery may not have restored them all. Recovery does not restore writes that the replica held on behalf
   * of an unreachable replica (sloppy quorum). Nor does it restore writes that were being moved to other
   * replicas after a membership change.
   */
  onRecovered(replica: number): void {
    if (quorumGuaranteesOf(this.#world.scenario.setting).isFresh) this.#lost.delete(replica)
  }

  /**
   * Returns whether the call is allowed not to see the write whose id is `deed`, because too many disks had
   * lost that write while the call ran.
   */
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
