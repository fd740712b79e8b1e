import { type KeyPage, KEYS_CALL_KEY, KEYS_METHOD } from "@lockstep/actor"
import { encodeIntoSharedBuffer, type Outcome, partitioningInRefusal } from "@lockstep/core"
import { ListingPosition } from "@lockstep/replication"
import type { CallRecord } from "../cluster/caller.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { Findings } from "../world-checks/findings.ts"
import type { SimulatedGroup } from "./group.ts"
import { accountsOf } from "./workload.ts"

const PAUSE_MEAN_MS = 200

/** One pass over the keys. */
interface Listing {
  /** The accounts that existed when it began. */
  readonly expected: ReadonlyArray<string>
  readonly keys: Array<string>
}

/** Lists the keys of a group's accounts slowly, again and again while faults last. */
export class SplitListings {
  isBusy = false
  readonly #world: World
  readonly #group: SimulatedGroup
  readonly #calls: ReadonlyArray<CallRecord>
  readonly #findings: Findings
  readonly #random: Random

  constructor(world: World, group: SimulatedGroup, calls: ReadonlyArray<CallRecord>, findings: Findings) {
    this.#world = world
    this.#group = group
    this.#calls = calls
    this.#findings = findings
    this.#random = new Random(`listing ${world.scenario.seed}`)
  }

  start(): void {
    const group = this.#group
    // The start of a run creates no actor.
    const expected = this.#calls.flatMap(({ call, output }) =>
      call.type === undefined && call.member !== "transfer" && output !== undefined && "returned" in output
        ? call.key
        : [],
    )
    this.isBusy = this.#world.healedAtMs === 0
    const partitions = this.#random.chance(0.5) ? group.plan.created : group.readPublished()
    if (this.isBusy) this.#request(ListingPosition.start(partitions), { expected, keys: [] })
  }

  #request(position: ListingPosition, listing: Listing): void {
    const [{ request }, { schedule, healedAtMs }] = [position, this.#world]
    if (request === undefined) return this.#check(listing)
    const command = {
      id: "listing",
      type: accountsOf(this.#group.name)[0]?.type ?? "",
      member: KEYS_METHOD.name,
      key: KEYS_CALL_KEY,
      args: encodeIntoSharedBuffer([request.at, request.partitions]),
    }
    schedule.after(healedAtMs > 0 ? 1 : this.#random.exponential(PAUSE_MEAN_MS), "a listing goes on", () =>
      this.#group.partitions[request.partition]?.world.clients.at(-1)?.invoke(command, (result) => {
        const next =
          result._tag === "Settled" ? this.#positionAfter(position, result.outcome, listing) : position
        if (next !== undefined) this.#request(next, listing)
        else this.#report(`partition ${request.partition} has refused a page`)
      }),
    )
  }

  #positionAfter(
    position: ListingPosition,
    outcome: Outcome,
    { keys }: Listing,
  ): ListingPosition | undefined {
    if (outcome._tag === "Returned") {
      const page = outcome.value as unknown as KeyPage // the query's result
      keys.push(...page.keys)
      return position.after(page.next)
    }
    const stated = outcome._tag === "Refused" ? partitioningInRefusal(outcome.detail) : undefined
    this.#world.count("split: a listing follows")
    return stated && position.afterSplit(stated.partitions)
  }

  #check({ expected, keys }: Listing): void {
    if (new Set(keys).size < keys.length || expected.some((key) => !keys.includes(key)))
      this.#report(`listed ${keys.join()}; expected ${[...new Set(expected)].join()}`)
    this.start()
  }

  #report(detail: string): void {
    this.#findings.report("a listing names every actor exactly once", [detail])
  }
}
