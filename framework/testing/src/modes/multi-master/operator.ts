import { Epoch, type Roster } from "@lockstep/core"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { MembershipChange } from "../../cluster/operator.ts"
import type { World } from "../../simulator/world.ts"
import type { JournalTracker } from "./journal-tracker.ts"
import type { CrdtScenario } from "../../crdt/scenario.ts"

const RETRY_MS = 200

/**
 * Simulates the operator of a multi-master group. The operator adds a new replica to the roster once that
 * replica has caught up, and permanently removes replicas, whether they are running or not. Each replica
 * learns of a roster change after its own random delay.
 */
export class MultiMasterOperator {
  /** The current roster. */
  copy: Roster
  readonly #world: World<CrdtScenario>
  readonly #journals: JournalTracker
  readonly #random: Random
  #added = 0

  constructor(world: World<CrdtScenario>, journals: JournalTracker) {
    this.copy = world.genesis
    this.#world = world
    this.#journals = journals
    this.#random = new Random(`rosters ${world.scenario.seed}`)
  }

  get voters(): ReadonlyArray<SimulatedReplica> {
    return this.#world.replicas.filter(({ replica }) => this.copy.voters.includes(replica))
  }

  change(change: MembershipChange): void {
    const { schedule, scenario, replicas, genesis } = this.#world
    if (schedule.nowMs >= scenario.durationMs || (change.kind === "remove" && this.voters.length <= 2)) return
    const added = change.kind === "remove" ? undefined : replicas[genesis.voters.length + this.#added]
    if (added !== undefined && added.protocol?.status.caughtUp !== true)
      return schedule.after(RETRY_MS, "the operator waits", () => this.change(change))
    const removed = change.kind === "add" ? undefined : this.#random.pick(this.voters)
    const voters = this.copy.voters.filter((voter) => voter !== removed?.replica)
    if (added !== undefined) {
      voters.push(added.replica)
      this.#added++
    }
    const roster = (this.copy = { epoch: Epoch(this.copy.epoch + 1), voters, standbys: [] })
    this.#world.count("membership changed")
    for (const replica of replicas)
      schedule.after(this.#random.real() * change.copiedAfterMs, "a roster arrives", () =>
        replica.request({ _tag: "Roster", roster }),
      )
    if (removed !== undefined) this.#retire(removed)
  }

  #retire(replica: SimulatedReplica): void {
    const { schedule, replicas } = this.#world
    const index = replicas.indexOf(replica)
    this.#journals.onRemoved(index)
    schedule.after(this.#random.pick([0, 4000]), "a site ends", () => {
      replica.isRetired = true
      replica.crash()
      this.#journals.onDiskLoss(index)
    })
  }
}
