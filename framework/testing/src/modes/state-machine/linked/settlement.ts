import { encodeIntoSharedBuffer } from "@lockstep/core"
import { formatAddress } from "@lockstep/replication"
import { type ActorName, addressOf } from "../../../workloads/payments.ts"
import { channelNameOf } from "./channel-end.ts"
import type { LinkedPartition } from "./partition.ts"
import { isHostedAt } from "./workload.ts"

const POLL_INTERVAL_MS = 250

/** Virtual time for each phase after the faults. */
const PHASE_MS_MAX = 120_000

/** A log this long grows without end. */
const ENTRIES_MAX = 10_000

/** Runs the shared clock of linked partitions through the phases after the faults. */
export class Settlement {
  readonly #first: LinkedPartition
  readonly #partitions: ReadonlyArray<LinkedPartition>

  constructor(first: LinkedPartition, partitions: ReadonlyArray<LinkedPartition>) {
    this.#first = first
    this.#partitions = partitions
  }

  /** Describes the messages, timers and batches that the partitions still keep. */
  undeliveredWork(): ReadonlyArray<string> {
    return this.#partitions.flatMap((partition) => {
      const [name, outbox] = [formatAddress(partition.address), partition.view()?.outbox]
      if (outbox === undefined) return `no replica of ${name} executes`
      if (outbox.inboxSize + outbox.timers.size > 0)
        return `${name} has ${outbox.inboxSize} waiting messages and ${outbox.timers.size} timers`
      return [...outbox.outbound.all()]
        .filter(({ trimmed, last }) => trimmed.number < last.number)
        .map(
          ({ to, trimmed, last }) =>
            `${channelNameOf(partition.address, to)} keeps batches ${trimmed.number + 1} to ${last.number}`,
        )
    })
  }

  /** Makes the calls, and repeats those that fail. Returns their results, or undefined if some get none. */
  callAll(
    calls: ReadonlyArray<readonly [actor: ActorName, member: string, ...args: Array<unknown>]>,
  ): ReadonlyArray<unknown> | undefined {
    const results = new Map<number, unknown>()
    const pending = new Set<number>()
    const isAnswered = this.until("every caller is served after the last fault", () =>
      calls.flatMap(([actor, member, ...args], i) => {
        const partition = this.#partitions.find(({ world }) => isHostedAt(actor, world.scenario.place))
        if (results.has(i)) return []
        if (!pending.has(i)) {
          pending.add(i)
          const command = { id: `audit/${i}`, ...actor, member, args: encodeIntoSharedBuffer(args) }
          partition?.world.clients[0]?.invoke(command, (result) => {
            pending.delete(i)
            if (result._tag === "Settled" && result.outcome._tag === "Returned")
              results.set(i, plainResultOf(partition, result.outcome.value))
          })
        }
        return `${addressOf(actor)}.${member}() has no result`
      }),
    )
    return isAnswered ? calls.map((_, i) => results.get(i)) : undefined
  }

  /** Runs the clock until no obstacle is left. Reports a violation of `rule`, and returns false, if that fails. */
  until(rule: string, findObstacles: () => ReadonlyArray<string>): boolean {
    const { schedule } = this.#first.world
    const { monitor } = this.#first.surroundings
    const isEndless = (): boolean =>
      this.#partitions.some(({ world }) => world.log.entries().length > ENTRIES_MAX)
    const untilMs = schedule.nowMs + PHASE_MS_MAX
    while (monitor.findings.failures.length === 0) {
      const obstacles = findObstacles()
      if (obstacles.length === 0) return true
      if (schedule.nowMs >= untilMs || isEndless()) monitor.report(rule, obstacles.join("; "))
      else schedule.run(schedule.nowMs + POLL_INTERVAL_MS, isEndless)
    }
    return false
  }
}

/** Removes the build numbers that a result has in a run with new builds. */
export function plainResultOf({ rollout }: LinkedPartition, result: unknown): unknown {
  return rollout !== undefined && Array.isArray(result) ? result[2] : result
}
