import { OPERATOR_SOURCE } from "@lockstep/core"
import {
  type PartitionAddress,
  type SplitAction,
  SplitOperator,
  type SplitPartitionView,
  type SplitProgress,
  type SplitStage,
  type SplitStep,
} from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { SimulatedGroup } from "./group.ts"
import type { SimulatedMachine } from "./machine.ts"
import { type SimulatedPartition, witnessesOf } from "./partition.ts"
import type { SplitCommandPlan, SplitScenario } from "./scenario.ts"

const STEP_MS = 60
/** Calls that begin with a stage can thus precede its entries. */
const WRITE_MEAN_MS = 25

interface ShellOptions {
  readonly root: World<SplitScenario>
  readonly group: SimulatedGroup
  readonly groups: ReadonlyArray<SimulatedGroup>
  readonly plan: SplitCommandPlan
  readonly random: Random
  readonly checkpointRequest: Uint8Array | undefined
  /** Takes a write that arrives at some later time. */
  readonly onLate: (write: () => void) => void
  readonly onStage: (stage: SplitStage) => void
  readonly onDone: (partitions: number) => void
}

/** One run of the operator's command that splits a group. It knows only what the replicas and the metadata tell it. */
export class SimulatedSplitCommand {
  /** The last decision of the protocol. */
  last: SplitStep | undefined
  readonly #options: ShellOptions
  readonly #operator: SplitOperator
  /** The partitions that the operator asks. An answer counts until the next one replaces it. */
  readonly #progress = new Map<SimulatedPartition, Map<string, SplitProgress>>()
  #endsAtMs: number

  constructor(options: ShellOptions) {
    const { root, group, plan } = options
    this.#options = options
    this.#operator = new SplitOperator({ ...plan, group: group.name, tags: group.plan.tags })
    this.#endsAtMs = root.schedule.nowMs + plan.lifeMs
    this.#step()
  }

  get isRunning(): boolean {
    return this.last?._tag !== "Done" && this.#options.root.schedule.nowMs < this.#endsAtMs
  }

  kill(): void {
    this.#endsAtMs = 0
  }

  #step(): void {
    const { root, group, onStage, onDone } = this.#options
    if (!this.isRunning)
      return root.count(
        `split: the operator is killed while ${this.last?._tag === "Wait" ? this.last.stage : "reading"}`,
      )
    const world = {
      published: group.readPublished(),
      partitionAt: (address: PartitionAddress) => this.#viewOf(this.#partitionAt(address)),
      isGone: () => false,
    }
    const [before, step] = [this.last, this.#operator.step(world, root.schedule.nowMs)]
    this.last = step
    if (step._tag === "Done") return onDone(step.partitions)
    if (before?._tag === "Wait" && before.stage !== step.stage) onStage(step.stage)
    for (const action of step.actions) this.#carryOut(action)
    for (const partition of this.#progress.keys()) this.#ask(partition)
    root.schedule.after(STEP_MS, "the split goes on", () => this.#step())
  }

  #viewOf(partition: SimulatedPartition | undefined): SplitPartitionView | undefined {
    if (partition?.hasLog !== true) return undefined
    const progress = this.#progress.get(partition) ?? new Map<string, SplitProgress>()
    this.#progress.set(partition, progress)
    const { operator, mode } = partition.world
    const hasSoleVote = mode.traits.decides === "votes" && mode.quorum === 1
    return { roster: operator.readCopy().roster, quorum: witnessesOf(mode), hasSoleVote, progress }
  }

  #ask(partition: SimulatedPartition): void {
    const { group, groups, plan } = this.#options
    const { machines = [] } = groups.find(({ name }) => name === partition.address.group) ?? {}
    const { network } = partition.world
    for (const machine of machines) {
      const host = partition.hosts[machine.index]
      if (host === undefined || !machine.isRunning || network.isCut("log", host.name)) continue
      if (partition.address.group === group.name && machine.requested?.partitions !== plan.partitions) {
        machine.requested = { partitions: plan.partitions, tags: group.plan.tags }
        for (const other of machine.hosts) other.divideSoon()
      }
      const answer = machine.isLiar ? this.#lieAbout(partition, machine) : host.splitProgress
      if (answer !== undefined)
        network.send(host.name, "log", "progress", "connection", () =>
          this.#progress.get(partition)?.set(host.name, answer),
        )
    }
  }

  /** A liar claims that everything is ready. It repeats any facts that it has heard, also those of other partitions. */
  #lieAbout(partition: SimulatedPartition, { index }: SimulatedMachine): SplitProgress | undefined {
    const { random, plan } = this.#options
    const own = partition.hosts[index]?.splitProgress
    if (random.chance(0.3)) return own
    const heard = this.#progress.get(random.chance(0.7) ? partition : random.pick([...this.#progress.keys()]))
    const { facts } = random.pick([own, ...(heard?.values() ?? [])]) ?? {}
    return {
      applied: Number.MAX_SAFE_INTEGER,
      facts: facts && random.chance(0.5) ? { ...facts, isDrained: true } : facts,
      preparedFor: plan.partitions,
      isDurable: true,
    }
  }

  #carryOut(action: SplitAction): void {
    const { root, group, random, checkpointRequest, onLate } = this.#options
    switch (action._tag) {
      case "Append": {
        const to = this.#partitionAt(action.to)
        return this.#write(to, () => to?.append(action.bytes))
      }
      case "Checkpoint": {
        const to = group.partitions[action.partition]
        return this.#write(to, () => checkpointRequest && to?.append(checkpointRequest))
      }
      case "EnsureLog": {
        const child = group.partitions[action.child]
        return this.#write(child, () => child?.ensureLog(action.roster))
      }
      case "Publish":
        // Only another run of the command repairs a count that a late write has lowered, so none may outlast the faults.
        if (root.healedAtMs === 0 && random.chance(root.scenario.lateRate))
          onLate(() => group.publish(action.partitions))
        return group.publish(action.partitions)
    }
  }

  /** A write may be lost, or arrive late or twice, also after its operator has died. */
  #write(to: SimulatedPartition | undefined, write: () => void): void {
    const { root, random, onLate } = this.#options
    const isLate = root.healedAtMs === 0 && random.chance(root.scenario.lateRate)
    if (isLate) onLate(write)
    if (!isLate || random.chance(0.5))
      root.schedule.after(random.exponential(WRITE_MEAN_MS), "an operator writes", () =>
        to?.world.network.send(OPERATOR_SOURCE, "log", "split", "connection", write),
      )
  }

  #partitionAt({ group, partition }: PartitionAddress): SimulatedPartition | undefined {
    return this.#options.groups.find(({ name }) => name === group)?.partitions[partition]
  }
}
