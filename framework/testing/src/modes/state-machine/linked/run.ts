import type { CanonicalValue } from "@lockstep/core"
import type { ReplicaFinalState } from "../../../checkers/convergence.ts"
import type { Random } from "../../../scheduler/random.ts"
import { Simulation } from "../../../simulator/simulation.ts"
import type { PhasedWorld, World } from "../../../simulator/world.ts"
import { addressOf, SHOP } from "../../../workloads/payments.ts"
import { finalStatesOf } from "../checks.ts"
import { replicationOf } from "../mode.ts"
import type { Ledger } from "../../../workloads/accounts.ts"
import { channelBetween, channelNameOf, channelsAmong } from "./channel-end.ts"
import { ChannelMonitor } from "./channel-monitor.ts"
import { ChannelNetwork } from "./channel-network.ts"
import { ChannelOperator } from "./operator.ts"
import { LinkedPartition } from "./partition.ts"
import { hasRestore, type LinkedScenario, partitionScenariosOf, type PartitionScenario } from "./scenario.ts"
import { KeySubscriptions } from "./key-subscriptions.ts"
import { Settlement } from "./settlement.ts"
import { SimulatedSubscription } from "./subscription.ts"
import { ACCOUNTS, isHostedAt, transfersAt } from "./workload.ts"

/** Longer than the interval at which idle channels exchange positions. */
const IDLE_MS = 11_000

/** The state of the linked groups when all work is done. */
export interface Audit {
  readonly ledgers: ReadonlyMap<string, Ledger>
  /** The keys of the holds that still exist. */
  readonly holds: ReadonlyArray<string>
  /** The tokens of the payments that were made after the last fault and reset. */
  readonly lastPayments: ReadonlyArray<CanonicalValue>
  readonly states: ReadonlyArray<{
    readonly replicas: ReadonlyArray<ReplicaFinalState>
    readonly lastSeq: number
  }>
}

/** A run of two linked groups. This object is also the bank's partition, and it creates those of the shop. */
export class LinkedRun extends LinkedPartition {
  readonly scenario: LinkedScenario
  readonly neighbours: ReadonlyArray<PhasedWorld>
  readonly partitions: ReadonlyArray<LinkedPartition>
  readonly channelOperator: ChannelOperator
  /** Empty if a side is restored, which ends its subscriptions. */
  readonly subscriptions: Array<SimulatedSubscription | KeySubscriptions>
  /** Undefined if the groups have not come to rest. */
  audit: Audit | undefined
  readonly #settlement: Settlement

  constructor(world: World<LinkedScenario>, random: Random) {
    const surroundings = { channels: new ChannelNetwork(world), monitor: new ChannelMonitor() }
    super(world, random, surroundings)
    const mode = {
      replication: replicationOf,
      createRun: (own: World<PartitionScenario>, ownRandom: Random) =>
        new LinkedPartition(own, ownRandom, surroundings),
    }
    const neighbours = partitionScenariosOf(world.scenario)
      .slice(1)
      .map(
        (scenario) =>
          new Simulation<LinkedPartition>(scenario, transfersAt(scenario.place), mode, world.schedule),
      )
    this.scenario = world.scenario
    this.neighbours = neighbours
    this.partitions = [this, ...neighbours.map(({ modeRun }) => modeRun)]
    this.#settlement = new Settlement(this, this.partitions)
    this.channelOperator = new ChannelOperator(world.scenario, surroundings)
    const shop = this.partitions.slice(1)
    this.subscriptions = hasRestore(world.scenario)
      ? []
      : [
          new SimulatedSubscription("Bank", [this], world),
          ...shop.slice(0, 1).map((first) => new SimulatedSubscription("Shop", shop, first.world)),
        ]
  }

  override schedule(): void {
    super.schedule()
    this.channelOperator.start()
    if (!hasRestore(this.scenario)) this.subscriptions.push(new KeySubscriptions("Bank", this))
    for (const subscription of this.subscriptions) subscription.start()
  }

  /** Runs the phases after the faults. It ends at the first one that does not finish. */
  settle(): void {
    const { channelOperator: operator, partitions, scenario } = this
    this.surroundings.channels.heal()
    operator.resumeAll()
    if (!hasRestore(scenario) && !this.#awaitAcknowledgements()) return
    operator.liftBacklogLimits()
    if (!this.#awaitDelivery()) return
    const isProbed = hasRestore(scenario) || partitions.some(({ world }) => world.scenario.liarsReform)
    const lastPayments = isProbed ? this.#payOnEveryChannel() : []
    if (lastPayments === undefined || !this.#awaitDelivery() || !this.#awaitIdleLogs()) return
    const states = partitions.map((one) => ({
      replicas: finalStatesOf(one),
      lastSeq: one.world.log.entries().length,
    }))
    const ledgers = this.#settlement.callAll(ACCOUNTS.map((account) => [account, "ledger"])) as
      | ReadonlyArray<Ledger>
      | undefined // the query's result
    if (ledgers === undefined) return
    const keys = ledgers.flatMap(({ holds }) => holds)
    const exists = this.#settlement.callAll(keys.map((key) => [{ group: SHOP, type: "Hold", key }, "exists"]))
    this.audit = {
      ledgers: new Map(ACCOUNTS.map((account, i) => [addressOf(account), ledgers[i] as Ledger])), // one per account
      holds: keys.filter((_, i) => exists?.[i] === true),
      lastPayments: lastPayments as ReadonlyArray<CanonicalValue>, // decoded results
      states,
    }
  }

  /** Waits until the senders have trimmed what the receivers had accepted when the faults ended. */
  #awaitAcknowledgements(): boolean {
    const accepted = channelsAmong(this.partitions)
    return this.#settlement.until("accepted batches are trimmed, also in a full partition", () =>
      accepted.flatMap(({ sender, receiver, cursor }) => {
        const now = channelBetween(sender, receiver)
        const isTrimmed =
          now === undefined || now.trimmed.number >= Math.min(cursor.number, now.cursor.number)
        return isTrimmed
          ? []
          : `${channelNameOf(sender.address, receiver.address)} keeps batch ${cursor.number}`
      }),
    )
  }

  #awaitDelivery(): boolean {
    return this.#settlement.until("after the faults, everything is delivered and trimmed", () =>
      this.#unfinishedWork(),
    )
  }

  #awaitIdleLogs(): boolean {
    const { partitions, world } = this
    for (const { channelLiars } of partitions) channelLiars.mayAppend = false
    let last = { lengths: "", atMs: 0 }
    return this.#settlement.until("an idle log stops growing", () => {
      const lengths = partitions.map((one) => one.world.log.entries().length).join(", ")
      if (lengths !== last.lengths) last = { lengths, atMs: world.schedule.nowMs }
      return world.schedule.nowMs < last.atMs + IDLE_MS
        ? [`the logs have ${lengths} entries`]
        : this.#unfinishedWork()
    })
  }

  #unfinishedWork(): ReadonlyArray<string> {
    const broken = hasRestore(this.scenario) ? this.channelOperator.resetBrokenChannels() : []
    return [...this.#settlement.undeliveredWork(), ...broken]
  }

  #payOnEveryChannel(): ReadonlyArray<unknown> | undefined {
    const accounts = this.partitions.flatMap(
      ({ world }) => ACCOUNTS.find((one) => isHostedAt(one, world.scenario.place)) ?? [],
    )
    return this.#settlement.callAll(
      accounts.flatMap((from) =>
        accounts.filter((to) => to !== from).map((to) => [from, "pay", [addressOf(to)], ""] as const),
      ),
    )
  }
}
