import type { ReplicaOutput, ReplicaProtocol } from "@lockstep/replication"
import type { CallRecord } from "../caller.ts"
import type { Deed } from "../multi-master/deeds.ts"
import type { World } from "../world.ts"
import type { Chronicle } from "./chronicle.ts"
import { textOn } from "./rows.ts"
import type { LeaderlessScenario } from "./scenario.ts"

/** A replica that lacks something has started, and counts in no read yet. */
interface Recovery {
  readonly records: Array<Uint8Array>
  /** Peers that have been within reach all the time, with what was on their disks at its start. */
  peers: ReadonlyArray<{
    readonly index: number
    readonly protocol: unknown
    readonly text: string
  }>
}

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
  /** By deed: from when it was forfeited, or a replica that had lost it, and reached nobody who has it, counted in reads; until all its owners had it. */
  readonly #overlooked = new Map<string, Array<Period>>()
  readonly #ownersOf: (key: string) => ReadonlyArray<string>
  readonly #world: World<LeaderlessScenario>
  readonly #chronicle: Chronicle
  /** By replica: what it had, and is not known to have again. */
  readonly #lost = new Map<number, ReadonlySet<string>>()
  readonly #recoveries = new Map<number, Recovery>()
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

  begins(replica: number): void {
    if (!this.#lost.has(replica)) return
    this.#robbed.delete(replica)
    const peers = this.#world.replicas.map(({ protocol }, index) => ({
      index,
      protocol,
      text: this.#textOn(index),
    }))
    this.#recoveries.set(replica, { records: [], peers })
  }

  /** A replica has taken a step. */
  stepped(replica: number, protocol: ReplicaProtocol, outputs: ReadonlyArray<ReplicaOutput>): void {
    const recovery = this.#recoveries.get(replica)
    if (recovery === undefined) return
    const { replicas } = this.#world
    for (const output of outputs) if (output._tag === "Journal") recovery.records.push(...output.records)
    recovery.peers = recovery.peers.filter(
      (peer) => peer.protocol === replicas[peer.index]?.protocol && this.#reaches(replica, peer.index),
    )
    if (!protocol.status.caughtUp) return
    this.#recoveries.delete(replica)
    const lacking = this.#lacking(replica, recovery.records)
    this.#overlook(lacking.filter((deed) => !recovery.peers.some(({ text }) => text.includes(deed))))
  }

  wasRobbed(replica: number): boolean {
    return this.#lost.has(replica)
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

  /** Whether messages between the two are certain to arrive now. */
  #reaches(one: number, other: number): boolean {
    const { replicas, network, scenario, schedule } = this.#world
    const [a, b] = [replicas[one], replicas[other]]
    const { loss, straggling } = scenario.network
    if (
      a === undefined ||
      b?.isUp !== true ||
      (loss + straggling > 0 && schedule.nowMs < scenario.durationMs)
    )
      return false
    return !network.isCut(a.replica, b.replica) && !network.isCut(b.replica, a.replica)
  }

  #lacking(replica: number, unsynced?: ReadonlyArray<Uint8Array>): ReadonlyArray<string> {
    const text = this.#textOn(replica, unsynced)
    return [...(this.#lost.get(replica) ?? [])].filter((deed) => !text.includes(deed))
  }

  #textOn(replica: number, unsynced?: ReadonlyArray<Uint8Array>): string {
    return this.#robbed.has(replica) ? "" : textOn(this.#world.disks[replica], unsynced)
  }
}
