import type { PartitionReport } from "@lockstep/runtime"
import type { Dissent } from "./dissents.ts"
import type { LogState, Survey, Surveyed } from "./survey.ts"

/** Most severe first. */
const TROUBLES = ["diverged", "down", "degraded"] as const

export interface Problem {
  readonly health: (typeof TROUBLES)[number]
  readonly text: string
}

export interface Verdict {
  readonly health: Problem["health"] | "healthy"
  readonly problems: ReadonlyArray<string>
}

/** A dissent marks the group as diverged for this long. */
const RECENT_MS = 60_000
const DIVERGENCES: ReadonlySet<string> = new Set(["state-diverged", "log-forked", "log-rewritten"])
/**
 * Used fraction of a log's maximum size at which the group counts as degraded. Replicas that may truncate
 * start doing so at 0.5.
 */
const FILLING = 0.75

/** Returns the group's overall health and the problems that determine it, most severe first. */
export function verdictOn(
  survey: Survey,
  dissents: ReadonlyArray<Dissent>,
  known: ReadonlyArray<Problem> = [],
): Verdict {
  const all: Array<Problem> = [
    ...known,
    ...survey.rosters.flatMap((_, partition) => [...ofPartition(survey, partition)]),
    ...survey.silent.map((name) => degraded(`${name} does not respond`)),
    ...survey.replicas.flatMap((replica) => [...ofReplica(replica)]),
    ...survey.logs.flatMap((log) => [...ofLog(log)]),
  ]
  const recent = dissents.find(({ heardMs }) => Date.now() - heardMs < RECENT_MS)
  if (recent !== undefined)
    all.push({ health: "diverged", text: `replicas returned different results for entry ${recent.seq}` })
  if (survey.replicas.length === 0) all.push({ health: "down", text: "no replica responds" })
  const sorted = TROUBLES.flatMap((trouble) => all.filter(({ health }) => health === trouble))
  return { health: sorted[0]?.health ?? "healthy", problems: [...new Set(sorted.map(({ text }) => text))] }
}

/** Returns a short label for why a replica is not serving a partition, or undefined if it is serving. */
export function hindranceOf(said: PartitionReport): string | undefined {
  const { halted, waits, caughtUp } = said
  if (halted !== undefined) return "halted"
  if (said.onProbation) return "on probation"
  if (waits !== undefined) return "waiting"
  return caughtUp ? undefined : "catching up"
}

function* ofPartition({ replicas, rosters }: Survey, partition: number): Generator<Problem> {
  const mode = replicas[0]?.mode
  const voters = replicas.flatMap(({ replica, partitions: { [partition]: said } }) =>
    said !== undefined && rosters[partition]?.voters.some((voter) => voter === replica)
      ? [{ ...said, replica }]
      : [],
  )
  const able = voters.filter((said) => said.halted === undefined && !said.onProbation)
  if (mode?.decides === "primary" && !able.some(({ replica, term }) => term?.primary === replica))
    yield { health: "down", text: `partition ${partition} has no responding primary` }
  if (mode?.decides !== "votes") return
  if (able.length < mode.quorum)
    yield {
      health: "down",
      text: `partition ${partition} needs ${mode.quorum} votes, but only ${able.length} of its replicas can vote`,
    }
  for (const [applied, level] of Map.groupBy(voters, (voter) => voter.applied))
    if (new Set(level.map(({ chain }) => chain)).size > 1)
      yield {
        health: "diverged",
        text: `replicas have read different logs up to entry ${applied} of partition ${partition}`,
      }
}

function* ofReplica({ replica, live, partitions }: Surveyed): Generator<Problem> {
  if (!live && partitions.every(({ halted }) => halted === undefined))
    yield degraded(`${replica} has failed; see its log for the cause`)
  for (const said of partitions) {
    const [hindrance, why] = [hindranceOf(said), said.halted?.detail ?? said.waits]
    if (hindrance === undefined) continue
    const health = said.onProbation || DIVERGENCES.has(said.halted?.reason ?? "") ? "diverged" : "degraded"
    yield { health, text: `${replica} is ${hindrance}${why === undefined ? "" : `: ${why}`}` }
  }
}

function* ofLog({ partition, copies, copiesWanted, bytes, bytesMax }: LogState): Generator<Problem> {
  const current = copies.filter(({ isCurrent }) => isCurrent).length
  if (current < copiesWanted)
    yield degraded(`log ${partition} has only ${current} of ${copiesWanted} copies up to date`)
  if (bytes >= FILLING * bytesMax)
    yield degraded(`log ${partition} is ${Math.floor((100 * bytes) / bytesMax)}% full`)
}

function degraded(text: string): Problem {
  return { health: "degraded", text }
}
