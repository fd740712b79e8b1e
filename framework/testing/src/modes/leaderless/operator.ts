import { Epoch, type ReplicaId, type Roster } from "@lockstep/core"
import type { ReplicaStatus } from "@lockstep/replication"
import { PlacementRing } from "@lockstep/replication/leaderless"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { MembershipChange } from "../../cluster/operator.ts"
import type { World } from "../../simulator/world.ts"
import type { LeaderlessScenario } from "./scenario.ts"

/** Polling interval while the operator waits for a condition. */
const POLL_MS = 200
/** Time after the last fault in which replicas must recover without the operator's help. */
const RECOVERY_TIMEOUT_MS = 15_000

/**
 * Simulated operator of a leaderless group. Changes the roster as soon as that is safe, and stops removed
 * replicas. Each replica learns of a change after its own random delay.
 */
export class LeaderlessOperator {
  roster: Roster
  ring: PlacementRing
  readonly #world: World<LeaderlessScenario>
  readonly #random: Random
  readonly #rosters: Array<Roster>

  constructor(world: World<LeaderlessScenario>) {
    this.#world = world
    this.#random = new Random(`rosters ${world.scenario.seed}`)
    this.roster = world.genesis
    this.ring = new PlacementRing(world.genesis.voters, world.scenario.setting)
    this.#rosters = [world.genesis]
  }

  /**
   * The roster that a replica or client receives when it starts or asks for an update. To simulate stale
   * information, 30 % of reads pick a random roster from all rosters so far, instead of the current roster.
   */
  get copy(): Roster {
    return this.#random.chance(0.3) ? this.#random.pick(this.#rosters) : this.roster
  }

  change(change: MembershipChange): void {
    const { schedule, scenario, replicas } = this.#world
    if (schedule.nowMs >= scenario.durationMs) return
    if (!this.#mayChange()) return schedule.after(POLL_MS, "the operator waits", () => this.change(change))
    const { epoch, voters: previous } = this.roster
    const voters = this.#nextVoters(change)
    if (voters === undefined) return
    const roster = (this.roster = { epoch: Epoch(epoch + 1), voters, standbys: [], previous })
    this.ring = new PlacementRing(voters, scenario.setting)
    this.#rosters.push(roster)
    this.#world.count("membership changed")
    for (const replica of replicas) {
      if (replica.isRetired && voters.includes(replica.replica)) {
        replica.isRetired = false
        replica.start()
      }
      schedule.after(this.#random.real() * change.copiedAfterMs, "a roster arrives", () =>
        this.#supervise(replica, roster),
      )
    }
  }

  /**
   * Returns whether the operator may safely change the roster. Two conditions must hold. First, at most n − w
   * voters are unreachable, where n is the replication factor and w is the write quorum size. Second, every
   * reachable voter has fetched all actors that the current roster assigns to that voter.
   */
  #mayChange(): boolean {
    const { replicas, scenario } = this.#world
    const { epoch, voters } = this.roster
    const statuses = replicas
      .filter(({ replica }) => voters.includes(replica))
      .flatMap((voter) => this.#statusOf(voter) ?? [])
    return (
      voters.length - statuses.length <= scenario.setting.n - scenario.setting.w &&
      statuses.every(
        ({ roster, caughtUp, quorums }) =>
          caughtUp && roster.epoch === epoch && quorums?.().isFilled === true,
      )
    )
  }

  #nextVoters({ kind }: MembershipChange): ReadonlyArray<ReplicaId> | undefined {
    const { replicas, scenario } = this.#world
    const { voters } = this.roster
    const staying = kind === "add" ? voters : this.#random.shuffle(voters).slice(1)
    if (kind === "remove") return staying.length < scenario.setting.n ? undefined : staying
    const others = replicas.filter(({ replica }) => !voters.includes(replica))
    return others.length === 0 ? undefined : [...staying, this.#random.pick(others).replica]
  }

  /**
   * Polls one replica repeatedly. If the replica has an outdated roster, sends it `roster`. If the replica
   * was removed from the roster, stops it as soon as the other replicas no longer need it.
   */
  #supervise(replica: SimulatedReplica, roster: Roster): void {
    if (roster !== this.roster) return
    const status = this.#statusOf(replica)
    const isRemoved =
      !roster.voters.includes(replica.replica) &&
      this.#rosters.some(({ voters }) => voters.includes(replica.replica))
    if (status !== undefined && status.roster.epoch < roster.epoch)
      replica.request({ _tag: "Roster", roster })
    else if (
      isRemoved &&
      status?.quorums?.().foreign === 0 &&
      this.#mayChange() &&
      !this.#isAwaited(replica)
    ) {
      replica.isRetired = true
      replica.crash()
      this.#world.count("replica retired")
    } else if (replica.isRetired && this.#isAwaited(replica)) {
      replica.isRetired = false
      replica.start()
      this.#world.count("retired replica restarted so that a peer can fetch the retired replica's actors")
    }
    this.#world.schedule.after(
      isRemoved && !replica.isRetired ? POLL_MS : 5 * POLL_MS,
      "the operator looks",
      () => this.#supervise(replica, roster),
    )
  }

  /**
   * Returns whether another replica is stuck waiting for the given replica. Always returns false until
   * `RECOVERY_TIMEOUT_MS` after the end of the fault phase, so that replicas first get time to recover
   * without the operator.
   */
  #isAwaited({ replica }: SimulatedReplica): boolean {
    const { replicas, schedule, scenario } = this.#world
    if (schedule.nowMs < scenario.durationMs + RECOVERY_TIMEOUT_MS) return false
    return replicas.some((other) => this.#statusOf(other)?.waits?.includes(replica) === true)
  }

  /** Returns the replica's status, or undefined if it is down or unreachable. */
  #statusOf({ replica, isUp, protocol }: SimulatedReplica): ReplicaStatus | undefined {
    const { network } = this.#world
    return isUp && !network.isCut(replica, "log") && !network.isCut("log", replica)
      ? protocol?.status
      : undefined
  }
}
