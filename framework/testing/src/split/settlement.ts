import { encodeIntoSharedBuffer } from "@lockstep/core"
import { CursorExpired, type DeadLetter, DEFAULT_MESSAGING_LIMITS } from "@lockstep/replication"
import { checkConvergence } from "../checkers/convergence.ts"
import { EFFECTIVELY_UNLIMITED } from "../scheduler/random.ts"
import type { Ledger } from "../workloads/accounts.ts"
import { type ActorName, addressOf, SHOP } from "../workloads/payments.ts"
import { RoutingClient } from "./client.ts"
import type { SplitDeployment } from "./deployment.ts"
import type { SimulatedGroup } from "./group.ts"
import type { SimulatedSplitCommand } from "./operator.ts"
import type { SimulatedPartition } from "./partition.ts"
import { ACCOUNTS } from "./workload.ts"

const POLL_INTERVAL_MS = 200
/** Virtual time for each phase after the faults. */
const PHASE_MS_MAX = 90_000
/** A run that a stuck call has suspended tries again after a minute, which takes this long on the slowest clock. */
const SUSPENSION_MS = 120_000
/** A log this long grows without end. */
const ENTRIES_MAX = 5000

/** The actors' own records when all work is done. */
export interface SplitAudit {
  readonly ledgers: ReadonlyMap<string, Ledger>
  /** The ids of the calls of `stamp` that have executed, in order, by account. */
  readonly stamps: ReadonlyMap<string, ReadonlyArray<string>>
  /** The keys of the holds that still exist. */
  readonly holds: ReadonlyArray<string>
  /** The dead letters at that time. A call whose caller has given up may add one later. */
  readonly letters: ReadonlyArray<DeadLetter>
}

/** Runs the phases after the faults. It ends at the first one that does not finish. */
export class SplitSettlement {
  readonly #deployment: SplitDeployment
  /** One for each group. They have connected before any split. */
  readonly #clients: ReadonlyArray<RoutingClient>
  #calls = 0

  constructor(deployment: SplitDeployment) {
    this.#deployment = deployment
    this.#clients = deployment.groups.map(
      (group) => new RoutingClient(group, deployment.world.scenario.clients),
    )
  }

  /** Returns undefined if the groups do not come to rest. */
  settle(): SplitAudit | undefined {
    const { groups, world } = this.#deployment
    world.schedule.run(world.schedule.nowMs + POLL_INTERVAL_MS)
    const isSplit =
      this.until("an operator lifts the limits and pauses", () => this.#liftLimits()) &&
      this.#completeSplits() &&
      this.until("every move and rollout ends", () => groups.flatMap(unfinishedChangesOf))
    const audit = isSplit && this.#awaitCallers() ? this.#auditAtRest() : undefined
    if (audit !== undefined)
      this.until("a subscriber reads every event once, in order, and no other", () =>
        this.#misreadEvents(audit),
      )
    this.until("correct replicas converge", () => this.#deployment.live.flatMap(differencesIn))
    return audit
  }

  /** Runs the clock until no obstacle is left. Reports a violation of `rule`, and returns false, if that fails. */
  until(rule: string, findObstacles: () => ReadonlyArray<string>): boolean {
    const { world, findings } = this.#deployment
    const hasStuckCalls = world.scenario.groups.some(({ each }) => "stuck" in each)
    const untilMs = world.schedule.nowMs + PHASE_MS_MAX + (hasStuckCalls ? SUSPENSION_MS : 0)
    while (findings.failures.length === 0) {
      const obstacles = findObstacles()
      if (obstacles.length === 0) return true
      const isEndless = this.#deployment.live.some((one) => one.world.log.entries().length > ENTRIES_MAX)
      if (world.schedule.nowMs >= untilMs || isEndless) findings.report(rule, [obstacles.join("; ")])
      else world.schedule.run(world.schedule.nowMs + POLL_INTERVAL_MS)
    }
    return false
  }

  /** Makes the calls, and repeats those that fail. Returns their results, or undefined if some get none. */
  callAll(
    calls: ReadonlyArray<readonly [actor: ActorName, member: string, ...args: Array<unknown>]>,
  ): ReadonlyArray<unknown> | undefined {
    const { groups } = this.#deployment
    const [results, pending] = [new Map<number, unknown>(), new Set<number>()]
    const isAnswered = this.until("every caller is served after the last fault", () =>
      calls.flatMap(([actor, member, ...args], i) => {
        if (results.has(i)) return []
        const group = groups.findIndex(({ name }) => name === actor.group)
        const command = { id: `audit/${this.#calls++}`, ...actor, member, args: encodeIntoSharedBuffer(args) }
        if (!pending.has(i))
          this.#clients[group]?.invoke(command, (result) => {
            pending.delete(i)
            if (result._tag === "Settled" && result.outcome._tag === "Returned")
              results.set(i, groups[group]?.plainResultOf(result.outcome.value))
          })
        pending.add(i)
        return `${addressOf(actor)}.${member}() has no result`
      }),
    )
    return isAnswered ? calls.map((_, i) => results.get(i)) : undefined
  }

  /** A partition that is silent now gets its turn after the splits. */
  #liftLimits(): ReadonlyArray<string> {
    const { classBacklogBytes, partitionBacklogBytes } = DEFAULT_MESSAGING_LIMITS
    const limits = { ...this.#deployment.world.scenario.limits, classBacklogBytes, partitionBacklogBytes }
    const published = new Set(
      this.#deployment.groups.flatMap((group) => group.partitions.slice(0, group.published)),
    )
    return this.#deployment.live.flatMap((partition) => {
      const { settings } = partition.outbox ?? {}
      if (partition.status === undefined) return published.has(partition) ? `${partition.name} is silent` : []
      if (settings === undefined) return []
      const isLifted =
        settings.limits.classBacklogBytes + settings.limits.partitionBacklogBytes ===
        classBacklogBytes + partitionBacklogBytes
      if (isLifted && !settings.isPaused) return []
      partition.append(
        partition.entryOf(isLifted ? { _tag: "Pause", isPaused: false } : { _tag: "Limits", limits }),
      )
      return `${partition.name} has its old settings`
    })
  }

  /** Repeats the command for each group until it reports a count that it cannot raise. */
  #completeSplits(): boolean {
    const deployment = this.#deployment
    const running = new Map<SimulatedGroup, SimulatedSplitCommand>()
    const plan = { kind: "split", holdMsMax: 10_000, graceMs: 300, lifeMs: EFFECTIVELY_UNLIMITED } as const
    return this.until("every split ends after the faults", () => [
      // A child inherits its parent's pause, and can be resumed only once it runs.
      ...this.#liftLimits(),
      ...deployment.groups.flatMap((group) => {
        const { last } = running.get(group) ?? {}
        if (last?._tag === "Wait") return `${group.name} is ${last.stage}: ${last.why}`
        const isComplete = last?.partitions === group.monitor.count && group.published === last.partitions
        if (isComplete && last.why === undefined) return []
        running.set(group, deployment.split(group, { ...plan, partitions: group.plan.wanted }))
        return `${group.name} has ${last?.partitions} partitions: ${last?.why}`
      }),
    ])
  }

  /** A pending call could otherwise execute during the audit. */
  #awaitCallers(): boolean {
    const clients = [...this.#deployment.clients.values()].flat()
    return this.until("every call ends after the faults", () =>
      [...clients, ...this.#deployment.callers, this.#deployment.readers?.listings].flatMap((one, i) =>
        one?.isBusy === true ? `client ${i} waits` : [],
      ),
    )
  }

  #awaitDelivery(): boolean {
    return this.until("after the faults, everything is delivered and trimmed", () => [
      // A slow partition may apply a pause only now.
      ...this.#liftLimits(),
      ...this.#deployment.live.flatMap(undeliveredWorkOf),
    ])
  }

  /** If events are trimmed, a subscriber may begin late, or end because it was too slow. */
  #misreadEvents({ ledgers }: SplitAudit): ReadonlyArray<string> {
    const { readers, world } = this.#deployment
    const trims = world.scenario.limits.eventBytes < DEFAULT_MESSAGING_LIMITS.eventBytes
    return (readers?.subscriptions.models ?? []).flatMap(({ accounts, events, error }) =>
      accounts.flatMap((account) => {
        const [emitted, read] = [
          ledgers.get(addressOf(account))?.emitted.join() ?? "",
          events.get(account.key)?.join() ?? "",
        ]
        const isExpired = trims && error instanceof CursorExpired
        const isRight = isExpired
          ? emitted.includes(read)
          : error === undefined && (trims ? emitted.endsWith(read) : emitted === read)
        return isRight ? [] : `${account.key}: ${error?.message ?? ""} emitted ${emitted}; read ${read}`
      }),
    )
  }

  /** A call whose caller has given up may still be on its way. If it starts work during the audit, that is repeated. */
  #auditAtRest(): SplitAudit | undefined {
    const deployment = this.#deployment
    const numbers = (): string => deployment.live.map(({ outbox }) => outbox?.lastNumber).join()
    while (this.#awaitDelivery()) {
      const [before, audit] = [numbers(), this.#audit()]
      if (numbers() === before && deployment.live.flatMap(undeliveredWorkOf).length === 0) return audit
    }
    return undefined
  }

  #audit(): SplitAudit | undefined {
    const results = this.callAll(
      ["ledger", "stamps"].flatMap((query) => ACCOUNTS.map((one) => [one, query] as const)),
    )
    if (results === undefined) return undefined
    const byAccount = <Result>(first: number): ReadonlyMap<string, Result> =>
      new Map(ACCOUNTS.map((one, i) => [addressOf(one), results[first + i] as Result])) // the query's result
    const ledgers = byAccount<Ledger>(0)
    const keys = [...ledgers.values()].flatMap(({ holds }) => holds)
    const exists = this.callAll(keys.map((key) => [{ group: SHOP, type: "Hold", key }, "exists"]))
    const holds = keys.filter((_, i) => exists?.[i] === true)
    return { ledgers, stamps: byAccount(ACCOUNTS.length), holds, letters: this.#deployment.deadLetters }
  }
}

function unfinishedChangesOf({ name, isRollingOut, partitions }: SimulatedGroup): ReadonlyArray<string> {
  const moves = partitions.flatMap((one) =>
    one.mover.waits === undefined ? [] : `${one.name}: ${one.mover.waits}`,
  )
  return isRollingOut ? [...moves, `${name} has machines without the new build`] : moves
}

function undeliveredWorkOf({ name, status, outbox, world }: SimulatedPartition): ReadonlyArray<string> {
  if (status === undefined) return [`no replica of ${name} executes`]
  if (outbox === undefined) return []
  const counts = {
    "waiting messages": outbox.inboxSize,
    timers: outbox.timers.size,
    "held messages": [...outbox.splits.held()].length,
    "channels with batches": [...outbox.outbound.all()].filter(
      ({ trimmed, last }) => trimmed.number < last.number,
    ).length,
  }
  const kept = Object.entries(counts).flatMap(([what, count]) =>
    count > 0 ? `${name} has ${count} ${what}` : [],
  )
  return [...kept, ...(world.modeRun.unfinishedWork?.() ?? [])]
}

/** Every correct replica that the roster lists must run, and have the same state as the others. */
function differencesIn({ name, correctHosts, world }: SimulatedPartition): ReadonlyArray<string> {
  const states = correctHosts
    .filter(({ isListed }) => isListed)
    .map(({ name: replica, status }) => ({
      replica: `${replica} of ${name}`,
      applied: status?.applied ?? 0,
      chain: status?.chain ?? "",
      stateDigest: `${status?.stateDigest()} ${status?.actors}`,
    }))
  return checkConvergence(states, world.log)
}
