import type { ActorCopy, ReplicaValue, StateComparison, UnreadCopy } from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import { code, notice, remark, table } from "./components.ts"
import { type Content, type Markup, markup } from "./markup.ts"

/** Shows each differing field in a row, with a column for each replica. */
export function differenceTable(comparison: StateComparison): Content {
  const { differences, differencesOmitted, verdict } = comparison
  const names = copiesOf(comparison).map(({ replica }) => replica)
  const rows = differences.map(({ path, values }) => ({
    cells: [
      code(path),
      ...names.map((name) => {
        const value = values.find(({ replicas }) => replicas.includes(name))
        if (value === undefined) return "–"
        return verdict === "diverged" ? markedValue(value, values) : code(value.text)
      }),
    ],
  }))
  return [
    table("Differences", ["Field", ...names], rows),
    differencesOmitted > 0 && remark(`${formatCountOf(differencesOmitted, "more difference")} left out.`),
  ]
}

/** Whether more replicas hold this value than any other. */
export function isMajority(value: ReplicaValue, all: ReadonlyArray<ReplicaValue>): boolean {
  return all.every((other) => other === value || other.replicas.length < value.replicas.length)
}

/** A minority's value is marked by more than its colour. */
function markedValue(value: ReplicaValue, all: ReadonlyArray<ReplicaValue>): Markup {
  return isMajority(value, all) ? code(value.text) : markup`<mark><code>${value.text}</code></mark>`
}

export function copiesOf({ replicas }: StateComparison): ReadonlyArray<ActorCopy> {
  return replicas.filter((one) => "bytes" in one)
}

export function unreadNotices(replicas: ReadonlyArray<ActorCopy | UnreadCopy>): Content {
  return replicas.map((one) => !("bytes" in one) && notice("warn", `${one.replica} ${one.detail}.`))
}
