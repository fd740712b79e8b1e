import { type ActorClass, type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, digest, isStackOverflow, Table } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { Random } from "../scheduler/random.ts"
import type { Workload, WorkloadCall } from "./workload.ts"

/** A table, or a `Map` that must behave like it. */
type Lines = Pick<Table<string, string>, "get" | "delete" | "clear"> & {
  set(key: string, value: string): unknown
}

/** Nine of these keys fill an inner page, so a few dozen lines make a tree of three levels. */
export function lineKeyOf(number: number): string {
  return String(number).padStart(3, "0").padEnd(400, ".")
}

/** Reads, replaces and deletes a run of lines. What it writes and returns depends on what it has read. */
export function changeLines(lines: Lines, seed: number): string {
  const random = new Random(seed)
  const [first, count] = [random.integer(0, 50), random.pick([1, 1, 1, 2, 6, 24])]
  const deletionRate = random.pick([0, 0, 0.3, 1])
  if (random.chance(0.03)) lines.clear()
  let seen = String(seed)
  for (let number = first; number < first + count; number++) {
    const key = lineKeyOf(number)
    seen = digest(seen + lines.get(key)).slice(0, 10)
    if (random.chance(deletionRate)) seen += lines.delete(key)
    else lines.set(key, seen.repeat(random.pick([1, 30, 120, 120])))
  }
  return seen
}

const options = {
  name: "simulation/Book",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
}

const LARGE_FRAME = Array.from({ length: 2048 }, () => 0)

/** The oracle's tables have no pages, so each result compares a replica's pages with a plain buffer. */
export class Book {
  lines = new Table<string, string>()
  queue = new Table<number, string>()
  /** Grows large enough for replicas to roll back by replaying calls. */
  seeds: Array<number> = []
  scrap: unknown = null

  @Command()
  change(seed: number): string {
    if (this.seeds.length < 400) this.seeds.push(...Array.from({ length: 40 }, () => seed))
    const seen = changeLines(this.lines, seed)
    this.queue.set(this.#lastInQueue() + 1, seen.repeat(60))
    if (seed % 5 === 0) throw new ActorError("Unwanted", { seen })
    return seen
  }

  /** Moves the queue's oldest entries to the lines, and deletes them while it iterates. */
  @Command()
  drain(limit: number): number {
    for (const [number, text] of this.queue.range({ limit })) {
      this.lines.set(lineKeyOf(number % 60), text)
      this.queue.delete(number)
    }
    return this.lines.size
  }

  @Command()
  replace(limit: number): void {
    this.lines = new Table(this.lines.range({ limit, reverse: true }))
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  /** Replicas refuse this, and restore the actor by replaying its earlier calls. */
  @Command()
  spoil(): void {
    this.scrap = Math.abs
  }

  /** Seventeen results fill a row, and the older ones move to pages. */
  @Command()
  receipt(context: ActorContext): string {
    return context.id.padEnd(65_000)
  }

  /** Hides the errors of reading, as careless code does. */
  @Query()
  read(from: number): string {
    try {
      const lines = this.lines.range({ gte: lineKeyOf(from), limit: 20, reverse: from % 2 === 0 })
      return digest(JSON.stringify([this.lines.size, this.queue.size, ...lines]))
    } catch {
      return "unreadable"
    }
  }

  /** Reads on a nearly full stack, and tries again with more room after each overflow. */
  @Query()
  readDeep(number: number): string {
    const descend = (): string => {
      try {
        return Reflect.apply(descend, undefined, LARGE_FRAME)
      } catch (error) {
        if (!isStackOverflow(error)) throw error
        return this.lines.get(lineKeyOf(number)) ?? ""
      }
    }
    return descend()
  }

  #lastInQueue(): number {
    return this.queue.range({ reverse: true, limit: 1 }).next().value?.[0] ?? 0
  }
}

/** Keeps one table, drops the other, and makes a new one of an array. */
export function migrateBook({ queue, seeds }: Book): object {
  const lines = new Table(seeds.slice(0, 30).map((seed, i) => [lineKeyOf(i), String(seed)] as const))
  return { lines, queue, seeds: [], scrap: null }
}

interface Variant {
  readonly onError: "keep" | "rollback"
  readonly receiptRate?: number
  readonly spoilRate?: number
}

function workloadOf(name: string, { onError, receiptRate = 0, spoilRate = 0 }: Variant): Workload {
  const classOf = (more: { readonly version: number }): ActorClass => {
    @Replicated({ ...options, onError, ...more })
    class Versioned extends Book {}
    return Versioned
  }
  const next = { version: 2, migrations: { 1: migrateBook } }
  return {
    name,
    actorClass: classOf(options),
    nextClass: classOf(next),
    determinism: "guarded",
    checkHistory: undefined,
    unmodelled: new Set(["receipt"]),
    invariants: new Map(),
    refusals: { spoil: "always" },
    next(random) {
      if (random.chance(receiptRate))
        return random.chance(0.1)
          ? { member: "close", key: "r", args: [] }
          : { member: "receipt", key: "r", args: [], idempotencyKey: `k${random.integer(0, 29)}` }
      return nextCallToBook(random.pick(["a", "a", "b", "c"]), random, spoilRate)
    },
  }
}

export function nextCallToBook(key: string, random: Random, spoilRate: number): WorkloadCall {
  const dice = random.real()
  if (dice < 0.5) return { member: "change", key, args: [random.bits()] }
  if (dice < 0.52 + spoilRate) return { member: dice < 0.52 ? "close" : "spoil", key, args: [] }
  const member = random.pick(["read", "read", "read", "read", "read", "drain", "replace", "readDeep"])
  return { member, key, args: [random.integer(0, 40)] }
}

export const TABLE_WORKLOADS: ReadonlyArray<Workload> = [
  workloadOf("tables", { onError: "keep" }),
  workloadOf("tables-spoiled", { onError: "keep", spoilRate: 0.08 }),
  workloadOf("tables-rollback", { onError: "rollback" }),
  workloadOf("tables-receipts", { onError: "rollback", receiptRate: 0.4 }),
]
