import { inspect } from "node:util"
import { compareNames } from "../../text/figures.ts"
import type { ReplicaValue } from "./report.ts"

const TEXT_LENGTH_MAX = 500

/** Returns a value as one line in JavaScript's syntax, cut to a readable length. */
export function textOfValue(value: unknown): string {
  const text = inspect(value, { depth: 8, breakLength: Number.POSITIVE_INFINITY, compact: true })
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX).toWellFormed()}…` : text
}

/** Groups the replicas whose values have the same identity, most replicas first. */
export function groupValues(
  values: ReadonlyArray<{ readonly replica: string; readonly identity: string; readonly text: string }>,
): ReadonlyArray<ReplicaValue> {
  const groups = [...Map.groupBy(values, ({ identity }) => identity).values()].map((equal) => ({
    replicas: equal.map(({ replica }) => replica).toSorted(compareNames),
    text: equal[0]?.text ?? "",
  }))
  return groups.toSorted(
    (a, b) => b.replicas.length - a.replicas.length || compareNames(a.replicas.join(), b.replicas.join()),
  )
}
