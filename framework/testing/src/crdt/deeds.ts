import type { Canonical } from "@lockstep/core"
import { compareStamps, type decodeOperationRecord, type Stamp } from "@lockstep/replication"

/**
 * The result of a CRDT workload command: what it did and which earlier operations it saw. The actor stores
 * the id of every operation, so that later calls can report it.
 */
export type Account = {
  /** Operation id. Unique to each execution, even of the same call. */
  readonly deed: string
  /** Name of the call, shared by all its executions. */
  readonly name: string
  readonly key: string
  readonly act: string
  readonly of: string
  readonly amount: number
  /** Ids of the operations that the actor contained before this command. */
  readonly saw: ReadonlyArray<string>
}

/** The result of a CRDT workload query: the actor's value and the ids of the operations it contains. */
export type View = { readonly saw: ReadonlyArray<string>; readonly value: Canonical }

/** One executed write: its {@link CommandReport} plus the causal metadata of its record. */
export interface Deed
  extends Omit<Account, "saw">, Pick<ReturnType<typeof decodeOperationRecord>, "dot" | "after"> {
  readonly saw: ReadonlySet<string>
  readonly stamp: Stamp
  /** Virtual time at which the operation was recorded. */
  readonly atMs?: number
  /** True if the writing replica ran on a restored disk, ran with `acceptDataLoss`, or was retired. */
  readonly isAfterLoss: boolean
  /** Index of the command within its record. */
  readonly index: number
}

export function isAccount(value: unknown): value is Account {
  return typeof value === "object" && value !== null && "deed" in value && "saw" in value
}

export function isView(value: unknown): value is View {
  return typeof value === "object" && value !== null && "value" in value && "saw" in value
}

/**
 * Reference model of a CRDT workload. Computes an actor's expected value from its operations, using their
 * causal relations and ignoring their order in the list.
 */
export type Model = (deeds: ReadonlyArray<Deed>) => Canonical

/**
 * Model of the workload with one field of each CRDT type. A write survives unless an operation that observed
 * it removed or replaced it.
 */
export const mergedModel: Model = (deeds) => {
  const of = (...acts: ReadonlyArray<string>): ReadonlyArray<Deed> =>
    deeds.filter(({ act }) => acts.includes(act))
  const tallies = Map.groupBy(unseen(of("tally"), of("forget")), (deed) => deed.of)
  return {
    count: sumOf(of("count")),
    things: namesOf(unseen(of("add"), of("remove"))),
    tallies: [...tallies].map(([name, all]) => [name, sumOf(all)] as const).toSorted(byName),
    title: namesOf(of("title").filter(({ deed }) => !of("title").some(({ saw }) => saw.has(deed)))),
    latest: latestOf(of("latest")),
    flag: of("enable").some(({ deed }) => !of("disable").some(({ saw }) => saw.has(deed))),
  }
}

/** Model of the last-write-wins workload: each field holds its latest assignment. */
export const latestModel: Model = (deeds) =>
  FIELDS.map((field) => latestOf(deeds.filter(({ act }) => act === field)))

export const FIELDS = ["red", "green", "blue"] as const

/** Returns the operations that no removal of the same element has observed. */
function unseen(deeds: ReadonlyArray<Deed>, removals: ReadonlyArray<Deed>): ReadonlyArray<Deed> {
  return deeds.filter(({ deed, of }) => !removals.some((other) => other.of === of && other.saw.has(deed)))
}

/**
 * Returns the winning value. An assignment replaces those it observed; timestamps decide between concurrent
 * ones.
 */
function latestOf(deeds: ReadonlyArray<Deed>): string | null {
  const standing = deeds.filter(({ deed }) => !deeds.some(({ saw }) => saw.has(deed)))
  const [latest] = standing.toSorted((a, b) => compareStamps(b.stamp, a.stamp) || b.index - a.index)
  return latest?.of ?? null
}

function sumOf(deeds: ReadonlyArray<Deed>): number {
  return deeds.reduce((sum, { amount }) => sum + amount, 0)
}

function namesOf(deeds: ReadonlyArray<Deed>): ReadonlyArray<string> {
  return [...new Set(deeds.map(({ of }) => of))].toSorted()
}

export function byName([a]: readonly [string, number], [b]: readonly [string, number]): number {
  return a < b ? -1 : 1
}
