import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "@lockstep/nats"
import {
  formatSpread,
  type GroupStatusSnapshot,
  loadBetween,
  observeActivity,
  partitionProblems,
  partitionsToMoveOf,
  placementProblemsOf,
  requestReplicaReports,
} from "@lockstep/operator/readers"
import { formatCount, formatCountOf, formatPercent } from "@lockstep/operator/text"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { DoctorObservation } from "./finding.ts"

const MEASUREMENT_MS = 1000
const BUSIEST_MAX = 3

/** Compares the rosters of a placed group with the manifest. An imbalance is a warning, because a restart stays safe. */
export function* checkPlacement(
  manifest: Pick<Manifest, "voters">,
  survey: GroupStatusSnapshot,
): Generator<DoctorObservation> {
  const { group, placement, rosters, replicas } = survey
  if (manifest.voters !== placement?.voters && replicas[0]?.mode.usesLog === true)
    yield {
      found: `the manifest has voters: ${manifest.voters ?? "unset"}, but the group has voters: ${placement?.voters ?? "unset"}`,
      remedy: "run lockstep apply",
      isWarning: true,
    }
  if (placement === undefined) return
  for (const partition of rosters.keys())
    for (const { health, text } of partitionProblems(survey, partition))
      if (health === "down") yield { found: text, remedy: "start its voters, which lockstep status lists" }
  for (const { found, remedy } of placementProblemsOf(survey)) yield { found, remedy }
  const { length: moves } = partitionsToMoveOf(survey)
  if (moves > 0)
    yield {
      found: `${formatCountOf(moves, "partition")} should move, to spread the group evenly over the manifest's replicas`,
      remedy: "run lockstep apply; with --dry-run, it only lists the moves",
      isWarning: true,
    }
  const members = new Set<string>([
    ...placement.pool.map(({ name }) => name),
    ...rosters.flatMap(({ voters, standbys }) => voters.concat(standbys)),
  ])
  for (const { replica } of replicas.filter((one) => !members.has(one.replica)))
    yield {
      found: `replica ${replica} is running, but has no partitions and is not in the manifest`,
      remedy: "stop it, and delete its data directory",
      isWarning: true,
    }
  yield {
    note: `Group ${group} has ${formatCountOf(rosters.length, "partition")} with ${formatCountOf(placement.voters, "voter")} each. A replica hosts ${formatSpread(survey)}.`,
  }
}

/** Watches a placed group for a second, and names its busiest replicas, partitions and actors. */
export async function measureLoad(
  connection: Connection,
  manifest: Manifest,
  { group, placement, replicas }: GroupStatusSnapshot,
): Promise<ReadonlyArray<DoctorObservation>> {
  if (placement === undefined) return []
  if (replicas.length === 0) return [{ unexamined: `no replica of group ${group} was reached` }]
  const names = replicas.map(({ replica }) => replica)
  await using activity = observeActivity([
    { ...operatorConnectionOptionsOf(manifest), group, awaited: names, onlyActors: true },
  ])
  const [before] = await Promise.all([requestReplicaReports(connection, group, names), activity.look()])
  await sleep(MEASUREMENT_MS)
  const [after, { series }] = await Promise.all([
    requestReplicaReports(connection, group, names),
    activity.look(),
  ])
  const load = loadBetween(before.replicas, after.replicas)
  const notes = Object.entries({
    replicas: listBusiest(load.replicas, ({ replica, cores }) => `${replica} at ${formatPercent(cores)} CPU`),
    partitions: listBusiest(load.partitions, ({ partition }) => String(partition)),
    actors: listBusiest(series[0]?.busiestActors ?? [], ({ type, key }) => `${type}(${JSON.stringify(key)})`),
  }).flatMap(([what, list]) => (list === "" ? [] : { note: `Busiest ${what} of group ${group}: ${list}.` }))
  return notes.length > 0 ? notes : [{ note: `Group ${group} is idle.` }]
}

function listBusiest<Item extends { readonly callsPerSecond: number }>(
  items: ReadonlyArray<Item>,
  nameOf: (item: Item) => string,
): string {
  return items
    .slice(0, BUSIEST_MAX)
    .filter(({ callsPerSecond }) => callsPerSecond > 0)
    .map((item) => `${nameOf(item)} (${formatCount(item.callsPerSecond)} calls/s)`)
    .join(", ")
}
