import { setTimeout as sleep } from "node:timers/promises"
import { type ActorClass, type Client, LockstepError } from "lockstep"
import { within } from "../waiting.ts"
import { type Contents, type MergingMode, type Roll, rollIn } from "./actors.ts"

interface Write {
  readonly name: string
  readonly site: number
  outcome: "acknowledged" | "refused" | "unknown"
}

const WRITES_PER_ROLL = 100
const PAUSE_MS = 20
export const RECOVERY = { timeMsMax: 60_000 }

/**
 * A caller at each site adds unique names to shared rolls, and checks each read against the writes before it.
 */
export class Workload implements AsyncDisposable {
  /** By the roll's key. */
  readonly writes = new Map<string, Array<Write>>()
  readonly violations: Array<string> = []
  reads = 0
  readonly #mode: MergingMode
  readonly #actor: ActorClass<Roll>
  readonly #clients: ReadonlyArray<Client>
  /** By site: the number of its last acknowledged write. */
  readonly #acknowledged = new Map<number, number>()
  /** By site: the replica that last answered its caller. */
  readonly #answeredBy = new Map<number, string>()
  readonly #callers: Promise<unknown>
  #next = 0
  #isStopped = false

  constructor(mode: MergingMode, clients: ReadonlyArray<Client>) {
    this.#mode = mode
    this.#actor = rollIn(mode)
    this.#clients = clients
    this.#callers = Promise.all(clients.map((client, site) => this.#call(client, site)))
  }

  /** Resolves once each caller has had a write acknowledged that began after now. */
  served(): Promise<void> {
    const from = this.#next
    return this.#untilEachCaller("is served", (site) => this.#isServed(site, from))
  }

  /** Like {@link served}, and each caller must be back at its own site's replica. */
  servedLocally(): Promise<void> {
    const from = this.#next
    return this.#untilEachCaller(
      "is served locally",
      (site) => this.#isServed(site, from) && this.#isLocal(site),
    )
  }

  /**
   * Like {@link served}, except for a caller whose last answer came from another site. Its own replica may
   * lack writes that it has seen, and must then refuse it until the sites are joined.
   */
  servedWhileCut(): Promise<void> {
    const from = this.#next
    return this.#untilEachCaller(
      "is served while cut off",
      (site) => this.#isServed(site, from) || !this.#isLocal(site),
    )
  }

  /**
   * Stops the callers. Rejects unless all sites eventually read the same rolls, with every acknowledged
   * write.
   */
  async converged(): Promise<void> {
    await this[Symbol.asyncDispose]()
    for (const [key, writes] of this.writes) {
      const compare = async (): Promise<true> => {
        const rolls = await Promise.all(this.#clients.map((client) => client.actor(this.#actor, key).read()))
        const [violation] = rolls.flatMap((roll) => violationsIn(roll, writes, writes.filter(isAcknowledged)))
        if (violation !== undefined) throw new Error(violation)
        if (new Set(rolls.map(({ names }) => names.toSorted().join())).size > 1)
          throw new Error("sites differ")
        return true
      }
      await within(`${key} converges`, compare, RECOVERY)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#callers
  }

  async #untilEachCaller(what: string, holds: (site: number) => boolean): Promise<void> {
    await within(
      `every caller ${what}`,
      async () => [...this.#clients.keys()].every(holds) || undefined,
      RECOVERY,
    )
  }

  #isServed(site: number, fromWrite: number): boolean {
    return (this.#acknowledged.get(site) ?? -1) >= fromWrite
  }

  #isLocal(site: number): boolean {
    return this.#answeredBy.get(site) === `r${site}`
  }

  async #call(client: Client, site: number): Promise<void> {
    for (; !this.#isStopped; await sleep(PAUSE_MS)) {
      const number = this.#next++
      const key = `roll ${Math.floor(number / WRITES_PER_ROLL)}`
      const write: Write = { name: `write ${number}`, site, outcome: "unknown" }
      const writes = this.writes.get(key) ?? []
      this.writes.set(key, writes)
      writes.push(write)
      try {
        const added = await client.actor(this.#actor, key).add(write.name)
        this.#answeredBy.set(site, added.replica)
        write.outcome = "acknowledged"
        this.#acknowledged.set(site, number)
        // Overlapping quorums show everybody's writes; a multi-master session shows its own.
        const due = writes.filter(
          (one) => isAcknowledged(one) && (this.#mode === "leaderless" || one.site === site),
        )
        const read = await client.actor(this.#actor, key).read()
        this.#answeredBy.set(site, read.replica)
        this.violations.push(...violationsIn(read, writes, due))
        this.reads++
      } catch (cause) {
        if (!(cause instanceof LockstepError && UNAVAILABLE.has(cause.name)))
          this.violations.push(String(cause))
        else if (cause.tookEffect === "no" && !isAcknowledged(write)) write.outcome = "refused"
      }
    }
  }
}

const UNAVAILABLE: ReadonlySet<string> = new Set(["NoQuorum", "OutcomeUnknown", "Overloaded"])

/**
 * Checks a read of a roll that got these `writes`, and must show those that are `due`. Returns the
 * violations.
 */
export function violationsIn(
  { names, count }: Contents,
  writes: ReadonlyArray<Write>,
  due: ReadonlyArray<Write>,
): ReadonlyArray<string> {
  const possible = new Set(writes.filter(({ outcome }) => outcome !== "refused").map(({ name }) => name))
  return [
    ...due.filter(({ name }) => !names.includes(name)).map(({ name }) => `${name} is missing`),
    ...names.filter((name) => !possible.has(name)).map((name) => `${name} should not have been executed`),
    ...(count === names.length ? [] : [`${names.length} writes were applied ${count} times`]),
  ]
}

function isAcknowledged({ outcome }: Write): boolean {
  return outcome === "acknowledged"
}
