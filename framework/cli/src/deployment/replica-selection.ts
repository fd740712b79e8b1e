import { Failure } from "@lockstep/operator/text"
import type { Offer } from "@lockstep/runtime"

/** Returns the `known` names that a flag selects: all if it names none. Throws a `Failure` for others. */
export function selectNames(
  flag: string,
  given: ReadonlyArray<string>,
  known: ReadonlyArray<string>,
): ReadonlyArray<string> {
  checkNames(flag, given, known)
  return given.length === 0 ? known : known.filter((name) => given.includes(name))
}

/** Throws a `Failure` unless each value of a flag is one of `known`. */
export function checkNames(flag: string, given: ReadonlyArray<string>, known: ReadonlyArray<string>): void {
  const unknown = given.find((name) => !known.includes(name))
  if (unknown === undefined) return
  throw new Failure(
    "usage",
    `${flag} names ${JSON.stringify(unknown)}, but expected one of ${known.join(", ")}. Nothing was changed.`,
    `give ${flag} once for each name`,
  )
}

/** Returns the mode, classes and number of partitions that most replicas report. */
export function commonDescriptionOf(
  offers: Iterable<Offer>,
): Pick<Offer, "mode" | "shapes" | "partitions"> | undefined {
  const described = Array.from(offers, ({ mode, shapes, partitions }) => ({ mode, shapes, partitions }))
  return mostCommonOf(described, (one) => JSON.stringify(one))[0]
}

/** Returns the largest set of items that have the same key. In a tie, the first set wins. */
export function mostCommonOf<Item>(
  items: ReadonlyArray<Item>,
  keyOf: (item: Item) => unknown,
): ReadonlyArray<Item> {
  return [...Map.groupBy(items, keyOf).values()].reduce(
    (most, set) => (set.length > most.length ? set : most),
    [],
  )
}

/** Returns the flags that leave out the given replicas. */
export function withoutFlagsOf(replicas: ReadonlyArray<string>): string {
  return replicas.map((name) => `--without ${name}`).join(" ")
}
