import type { DeadLetter, OutboxChange, SplitStage } from "@lockstep/replication"
import { type CallRecord, SimulatedCaller } from "../cluster/caller.ts"
import { type Fault, LOG_AND_CLIENT_FAULTS } from "../scenario/faults.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { Workload } from "../workloads/workload.ts"
import { Findings } from "../world-checks/findings.ts"
import { SplitChannels } from "./channels.ts"
import { RoutingClient } from "./client.ts"
import { SimulatedGroup } from "./group.ts"
import { SplitListings } from "./listing.ts"
import { SimulatedSplitCommand } from "./operator.ts"
import type { SimulatedPartition, SplittingMode } from "./partition.ts"
import type { GroupPlan, SplitCommandPlan, SplitIncident, SplitScenario } from "./scenario.ts"
import { SplitSubscriptions } from "./subscriptions.ts"
import { GROUPS, nextQueueingCallIn } from "./workload.ts"

/** The number of steady callers of each group. */
const CALLERS = [4, 2]
const AIM_MEAN_MS = 60
/** The life of an additional caller. */
const RUSH_MS = 80
const DEAF_MEAN_MS = 1000
/** Longer than the life of an idempotency key. */
const SKIPPED_MS = 26 * 3_600_000
const LINK_POLL_MS = 100

/** Two linked groups with their callers and operators, during the faults. */
export class SplitDeployment {
  readonly world: World<SplitScenario>
  readonly groups: ReadonlyArray<SimulatedGroup>
  readonly findings = new Findings()
  readonly clients = new Map<SimulatedGroup, ReadonlyArray<RoutingClient>>()
  /** The calls to each group. */
  readonly records = new Map<SimulatedGroup, Array<CallRecord>>()
  /** Every run of the operator's command so far. */
  readonly commands: Array<SimulatedSplitCommand> = []
  readonly callers: Array<SimulatedCaller> = []
  readonly readers:
    | { readonly subscriptions: SplitSubscriptions; readonly listings: SplitListings }
    | undefined
  hasSkippedDay = false
  readonly #mode: SplittingMode
  readonly #random: Random
  readonly #channels: SplitChannels
  /** The faults and chores that wait for the next stage of a split. */
  readonly #aimed: Array<() => void> = []
  /** The writes that are on their way. One may arrive at any later stage of a split, and more than once. */
  readonly #late: Array<() => void> = []

  constructor(world: World<SplitScenario>, mode: SplittingMode) {
    const { seed, groups, incidents } = world.scenario
    this.world = world
    this.#mode = mode
    this.#random = new Random(`deployment ${seed}`)
    this.#channels = new SplitChannels(world)
    this.groups = GROUPS.map((name, index) => {
      const plan = groups[index] as GroupPlan // a scenario has a plan for each group
      const counts = incidents.flatMap((one) =>
        one.kind === "split" && one.group === index ? [one.partitions, one.next ?? 0] : [],
      )
      return new SimulatedGroup({
        root: world,
        name,
        plan,
        partitionsMax: Math.max(plan.wanted, ...counts),
        mode,
        findings: this.findings,
        everyPartition: () => this.live,
        toChannels: (from, output) => this.#channels.carryOut(from, output, this.groups),
      })
    })
    for (const group of this.groups) {
      this.clients.set(
        group,
        Array.from({ length: world.scenario.clients }, (_, index) => new RoutingClient(group, index)),
      )
      this.records.set(group, [])
    }
    const shop = world.scenario.hasReaders ? this.groups[0] : undefined
    this.readers = shop && {
      subscriptions: new SplitSubscriptions(world, shop),
      listings: new SplitListings(world, shop, this.records.get(shop) ?? [], this.findings),
    }
  }

  /** The partitions of both groups that own actors. */
  get live(): ReadonlyArray<SimulatedPartition> {
    return this.groups.flatMap(({ live }) => live)
  }

  get deadLetters(): ReadonlyArray<DeadLetter> {
    return this.live.flatMap(({ outbox }) => [...(outbox?.deadLetters() ?? [])])
  }

  start(): void {
    for (const group of this.groups) {
      this.#link(group)
      group.start()
    }
    if (this.groups.some(({ mode }) => mode.traits.decides === "primary")) this.#startOnceLinked()
    else this.#startUsers()
  }

  inject(fault: Fault): void {
    this.#nowOrAimed(() => this.#strike(fault))
  }

  #strike(fault: Fault): void {
    const group = this.groups[fault.target % 3 === 0 ? 1 : 0] as SimulatedGroup // there are two
    const [target, { kind }] = [Math.floor(fault.target / 3), fault]
    const client = target % this.world.scenario.clients
    const logs = group.partitions.filter(({ hasLog }) => hasLog)
    const one = logs[target % logs.length] as SimulatedPartition // the index is in bounds
    if (kind === "unreachable") this.#channels.cutOff(one, fault.durationMs)
    else if (kind === "client-crash") this.clients.get(group)?.[client]?.crash()
    else if (!LOG_AND_CLIENT_FAULTS.some((known) => known === kind)) group.strike({ ...fault, target })
    else
      for (const { world } of kind.startsWith("log-") && fault.amount < 0.7 ? [one] : logs)
        world.inject({ ...fault, target: client })
  }

  heal(): void {
    this.#channels.heal()
    for (const caller of this.callers) caller.stop()
    for (const command of this.commands) command.kill()
    for (const write of this.#late.filter(() => this.#random.chance(0.25)))
      this.world.schedule.after(0, "a late write", write)
  }

  /** Starts the operator's command. */
  split(group: SimulatedGroup, plan: SplitCommandPlan): SimulatedSplitCommand {
    const command = new SimulatedSplitCommand({
      root: this.world,
      group,
      groups: this.groups,
      plan,
      random: this.#random.fork("operator"),
      checkpointRequest: this.#mode.checkpointRequest,
      onLate: (write) => this.#late.push(write),
      onStage: (stage) => this.#enter(stage, group),
      onDone: (partitions) => {
        if (this.world.healedAtMs > 0) return
        if (plan.next !== undefined && partitions === plan.partitions)
          this.split(group, { ...plan, partitions: plan.next, next: undefined })
        else if (
          partitions < plan.partitions &&
          plan.partitions % partitions === 0 &&
          this.#random.chance(0.5)
        )
          this.split(group, { ...plan, holdMsMax: 4 * plan.holdMsMax })
      },
    })
    this.commands.push(command)
    return command
  }

  #link(group: SimulatedGroup): void {
    const links = this.groups.filter((other) => other !== group).map(({ link }) => link)
    for (const partition of group.live) {
      partition.append(partition.entryOf({ _tag: "Link", links }, 1))
      partition.append(partition.entryOf({ _tag: "Limits", limits: this.world.scenario.limits }, 2))
    }
  }

  /** A partition ignores the changes that it reads before it has a primary, so the operator repeats them. */
  #startOnceLinked(): void {
    this.world.schedule.after(LINK_POLL_MS, "an operator links the groups", () => {
      if (this.world.healedAtMs > 0) return
      const unlinked = this.groups.filter(({ live }) =>
        live.some(({ status, outbox }) => status === undefined || (outbox?.settings.revision ?? 2) < 2),
      )
      for (const group of unlinked) this.#link(group)
      if (unlinked.length > 0) this.#startOnceLinked()
      else this.#startUsers()
    })
  }

  #startUsers(): void {
    const { scenario, schedule } = this.world
    const thinkMs = (scenario.durationMs * CALLERS.reduce((sum, count) => sum + count)) / scenario.operations
    for (const [index, group] of this.groups.entries())
      for (let left = CALLERS[index] ?? 0; left > 0; left--) this.#startCaller(group, thinkMs)
    this.readers?.subscriptions.start()
    this.readers?.listings.start()
    for (const incident of scenario.incidents)
      if (schedule.nowMs + incident.atMs < scenario.durationMs)
        schedule.after(incident.atMs, incident.kind, () =>
          incident.kind === "split"
            ? this.#carryOut(incident)
            : this.#nowOrAimed(() => this.#carryOut(incident)),
        )
  }

  /** The moments of a split are short, so some faults and calls are aimed at them. */
  #enter(stage: SplitStage, group: SimulatedGroup): void {
    const { schedule, healedAtMs } = this.world
    if (healedAtMs > 0 || stage === "reading" || stage === "preparing") return
    if (stage === "starting" && this.world.scenario.skipsDay && !this.hasSkippedDay) this.#skipDay()
    const late = this.#late.filter(() => this.#random.chance(0.25))
    for (const action of [...this.#aimed.splice(0, this.#random.integer(0, 3)), ...late])
      schedule.after(
        this.#random.exponential(AIM_MEAN_MS),
        "an aimed event",
        () => this.world.healedAtMs === 0 && action(),
      )
    if (stage === "pruning" || this.#random.chance(0.5)) return
    const target = stage === "holding" ? this.#random.pick(this.groups) : group
    const caller =
      stage === "dividing" && this.#random.chance(0.4)
        ? this.#startCaller(group, RUSH_MS / 2, (random) => nextQueueingCallIn(group.name, random))
        : this.#startCaller(target, RUSH_MS / 4)
    if (stage === "holding" && this.#random.chance(0.2))
      this.#random.pick(this.clients.get(group) ?? []).deafen(this.#random.exponential(DEAF_MEAN_MS))
    schedule.after(RUSH_MS, "a rush ends", () => caller.stop())
  }

  /** The day passes only once there are tombstones to expire. */
  #skipDay(): void {
    const calls = [...this.records.values()].flat()
    if (!calls.some(({ call, output }) => call.member === "redeem" && output !== undefined)) return
    this.hasSkippedDay = true
    this.world.count("split: a day passes")
    for (const { world } of this.groups.flatMap(({ partitions }) => partitions)) world.log.jump(SKIPPED_MS)
    // Tombstones expire when a checkpoint begins.
    const { checkpointRequest } = this.#mode
    if (checkpointRequest !== undefined)
      for (const partition of this.live) partition.append(checkpointRequest)
  }

  #nowOrAimed(action: () => void): void {
    const isAimed =
      this.commands.some(({ isRunning }) => isRunning) && this.#random.chance(this.world.scenario.aimedRate)
    if (isAimed) this.#aimed.push(action)
    else action()
  }

  #startCaller(group: SimulatedGroup, thinkMs: number, next?: Workload["next"]): SimulatedCaller {
    const caller = new SimulatedCaller({
      name: `${group.name} caller ${this.callers.length}`,
      client: this.#random.pick(this.clients.get(group) ?? []),
      workload: { ...group.workload, ...(next && { next }) },
      schedule: this.world.schedule,
      random: this.#random.fork("caller"),
      thinkMs,
      onRecord: (record) => this.records.get(group)?.push(record),
    })
    this.callers.push(caller)
    caller.start()
    return caller
  }

  #carryOut(incident: SplitIncident): void {
    const group = this.groups[incident.group] as SimulatedGroup // an incident names one of the groups
    switch (incident.kind) {
      case "split":
        if (this.commands.some(({ isRunning }) => isRunning)) this.world.count("split: operators overlap")
        return void this.split(group, incident)
      case "move":
        return group.move(incident.killedForMs)
      case "rollout":
        this.world.count("split: a rollout")
        return group.rollOut()
      case "add":
      case "remove":
      case "replace":
        for (const { world } of group.partitions.slice(0, group.readPublished()))
          world.operator.change({ ...incident, target: undefined, isContested: false })
        return
      case "link":
      case "pause":
      case "retry":
        return this.#changeOutbox(this.#random.pick(group.live), incident.kind, incident.durationMs)
    }
  }

  /** A change other than a pause arrives late, and rests on what the operator has read now. */
  #changeOutbox(partition: SimulatedPartition, kind: "link" | "pause" | "retry", pauseMs: number): void {
    const [{ schedule }, view] = [this.world, partition.status?.messaging?.()]
    // Another build may give an uncommitted letter's number to another message.
    if (view === undefined || view.position > (view.committed ?? 0)) return
    const { outbox } = view
    // A skipped message would succeed now, but after later ones.
    const failed = [...outbox.deadLetters()].filter(({ code }) => code !== "Stuck")
    const changes: Record<typeof kind, OutboxChange> = {
      link: { _tag: "Link", links: outbox.settings.links },
      pause: { _tag: "Pause", isPaused: true },
      retry: { _tag: "Retry", letters: failed.map(({ delivery }) => delivery.number) },
    }
    const bytes = partition.entryOf(changes[kind])
    this.world.count(`channels: ${kind}`)
    if (kind !== "pause") return void this.#late.push(() => partition.append(bytes))
    partition.append(bytes)
    schedule.after(pauseMs, "a pause ends", () => {
      if (this.world.healedAtMs === 0) partition.append(partition.entryOf({ _tag: "Pause", isPaused: false }))
    })
  }
}
