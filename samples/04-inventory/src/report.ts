import type { Trial } from "./trial.ts"

/** Formats the results as a table, followed by an explanation of each run. */
export function print(trials: ReadonlyArray<Trial>): string {
  const lines = [
    "",
    "                     acknowledged   lost   reported   failover gap   booked with    without a",
    "                                           at most                   the carrier   reservation",
    ...trials.map(row),
    "",
    ...trials.flatMap((trial) => [...explain(trial), ""]),
    trials.every(({ broken }) => broken.length === 0) ? "  OK: every guarantee held" : "  FAILED",
    "",
  ]
  return lines.join("\n")
}

function row(trial: Trial): string {
  const { replication, acknowledged, lost, lossWindow, failoverGapMs, bookings } = trial
  const cells = [
    count(acknowledged).padStart(14),
    count(lost).padStart(7),
    count(lossWindow).padStart(11),
    `${count(failoverGapMs)} ms`.padStart(15),
    count(bookings).padStart(14),
    count(orphansOf(trial).length).padStart(14),
  ]
  return `  ${replication.padEnd(17)}${cells.join("")}`
}

function explain(trial: Trial): ReadonlyArray<string> {
  const { replication, killed, failover, askedAgain, recognised, gaveUp, orphans, broken } = trial
  const { term, primary, position } = failover
  const [example] = orphansOf(trial)
  return [
    `  ${replication}: ${killed} was killed; ${primary} took over in term ${term} at position ${count(position)}.`,
    `    ${verdict(trial)}`,
    `    Unknown outcomes: ${count(askedAgain)} retried (the carrier deduplicated ${count(recognised)} by ID), ${count(gaveUp)} abandoned.`,
    example === undefined
      ? "    Every booking has a reservation."
      : `    Bookings without a reservation: ${count(orphans.acknowledged.length)} acknowledged but lost, ${count(orphans.unanswered.length)} never acknowledged. Example: ${example}`,
    ...broken.map((promise) => `    BROKEN: ${promise}`),
  ]
}

function verdict({ replication, acknowledged, lost, lossWindow, firstLost = 0 }: Trial): string {
  if (replication !== "asynchronous")
    return `No loss is allowed: ${count(acknowledged - lost)} of ${count(acknowledged)} acknowledged reservations survived.`
  return lost === 0
    ? `It reported a loss of at most ${count(lossWindow)}. By chance, this run lost nothing.`
    : `It reported a loss of at most ${count(lossWindow)}. The killed primary's last ${count(lost)} acknowledged reservations were lost, starting at number ${count(firstLost)}.`
}

function orphansOf({ orphans }: Trial): ReadonlyArray<string> {
  return [...orphans.acknowledged, ...orphans.unanswered]
}

function count(value: number): string {
  return value.toLocaleString("en-US")
}
