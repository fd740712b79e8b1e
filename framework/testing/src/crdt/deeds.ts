import type { Canonical } from "@lockstep/core"
import { compareStamps, type decodeOperationRecord, type Stamp } from "@lockstep/replication"

/** What a command says of itself: its actor keeps the name of each, and tells the next ones. */
export type Account = {
  /** Another one each time that the command is executed. */
  readonly deed: string
  /** Of the call. */
  readonly name: string
  readonly key: string
  readonly act: string
  readonly of: string
  readonly amount: number
  /** The deeds that the actor had in it. */
  readonly saw: ReadonlyArray<string>
}

/** What a query says. */
export type View = { readonly saw: ReadonlyArray<string>; readonly value: Canonical }

/** An account that stands in a record. */
export interface Deed
  extends Omit<Account, "saw">, Pick<ReturnType<typeof decodeOperationRecord>, "dot" | "after"> {
  readonly saw: ReadonlySet<string>
  readonly stamp: Stamp
  /** When it was recorded, in virtual time. */
  readonly atMs?: number
  /** Its replica ran on a restored disk, under the override, or was retired. */
  readonly isAfterLoss: boolean
  /** In its record. */
  readonly index: number
}

export function isAccount(value: unknown): value is Account {
  return typeof value === "object" && value !== null && "deed" in value && "saw" in value
}

export function isView(value: unknown): value is View {
  return typeof value === "object" && value !== null && "value" in value && "saw" in value
}

/** What an actor is once these deeds are done, by what each saw, and in no order. */
export type Model = (deeds: ReadonlyArray<Deed>) => Canonical

/** Nothing is lost that nobody who saw it took away. */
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

/** Of each field, the latest assignment. */
export const latestModel: Model = (deeds) =>
  FIELDS.map((field) => latestOf(deeds.filter(({ act }) => act === field)))

export const FIELDS = ["red", "green", "blue"] as const

/** Those that none of these removals of the same thing has seen. */
function unseen(deeds: ReadonlyArray<Deed>, removals: ReadonlyArray<Deed>): ReadonlyArray<Deed> {
  return deeds.filter(({ deed, of }) => !removals.some((other) => other.of === of && other.saw.has(deed)))
}

/** An assignment replaces those that it saw; time decides among the rest. */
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
