import { type HeldCheckpoint, type PartitionAccess, readHeldHeader } from "@lockstep/operator"
import { Failure } from "@lockstep/operator/text"
import type { CheckpointSummary } from "@lockstep/replication"
import { codingOf, type Offer, restoreRulesOf } from "@lockstep/runtime"
import { mostCommonOf } from "../deployment/replica-selection.ts"

/** The state of one partition that remains on the replicas' disks. */
export interface Remains {
  readonly held: ReadonlyArray<HeldCheckpoint>
  /** Tells the operator what is kept and what is lost. */
  readonly summary: string
  readonly mayLose: boolean
}

interface Survivors {
  /** The answers of the replicas that the operator has not left out. */
  readonly offers: ReadonlyMap<string, Offer>
  readonly voters: ReadonlyArray<string>
}

/** Chooses the checkpoints from which to rebuild a partition. Throws a `Failure` if none can be trusted. */
export async function chooseRemains(
  access: PartitionAccess,
  { offers, voters }: Survivors,
): Promise<Remains> {
  // A disk may have been left behind by an earlier restore, and belong to an older log.
  const withData = [...offers].filter(([, { logId = "" }]) => logId !== "")
  const current = new Map(mostCommonOf(withData, ([, { logId }]) => logId))
  if (withData.length > 0 && 2 * current.size <= withData.length)
    throw refusal(
      access,
      "the replicas hold data of different logs",
      "leave out the outdated replicas with --without",
    )
  const held = [...current].flatMap(([replica, { checkpoints = [] }]) =>
    checkpoints.map((one) => ({ replica, ...one })),
  )
  if (access.mode.traits.decides === "votes") return await agreedOf(access, held, offers)
  const isPrimaryBackup = access.mode.traits.decides === "primary"
  const missing = voters.filter((name) => {
    const offer = offers.get(name)
    // A replica that has never stored a write has files without a log id.
    return offer === undefined || offer.obstacle !== undefined || !(current.has(name) || offer.logId === "")
  })
  const unconfirmed = voters.filter(
    (name) => !missing.includes(name) && offers.get(name)?.isConfirmed !== true,
  )
  const newest = [...Map.groupBy(held, ({ replica }) => replica).values()].flatMap((all) => all.slice(-1))
  const chosen = isPrimaryBackup ? await furthestOf(access, newest) : newest
  const names = chosen.map(({ replica }) => replica).join(", ")
  const kept =
    chosen.length === 0 ? "no replica holds a write." : `keeps everything on the disks of ${names}.`
  // A degraded primary may have acknowledged a write alone.
  const mayLose = missing.length + unconfirmed.length >= (isPrimaryBackup ? 1 : access.mode.holders)
  if (!mayLose) return { held: chosen, summary: `${kept} No acknowledged write is lost.`, mayLose }
  const losses = [
    missing.length > 0 && `Writes that only ${missing.join(", ")} held are lost.`,
    unconfirmed.length > 0 &&
      `The log has not confirmed the folders of ${unconfirmed.join(", ")} since their last start: writes in a folder that was used later, as while a volume was not mounted, are lost.`,
  ]
  return { held: chosen, summary: [kept, ...losses.filter(Boolean)].join(" "), mayLose }
}

/**
 * Narrows the survivors of a pool to one partition of `count` voters. Its roster is gone with the log, so any replica
 * that has its files, or is left out, may have been a voter.
 */
export function placedSurvivorsOf(
  access: PartitionAccess,
  { offers, voters: pool }: Survivors,
  count: number,
): Survivors {
  const holders = new Map([...offers].filter(([, { logId }]) => logId !== undefined))
  if (holders.size === 0)
    throw refusal(
      access,
      "no replica has the partition's files",
      "start its replicas on their disks, or restore a backup",
    )
  const leftOut = pool.filter((name) => !offers.has(name))
  const voters = [...holders.keys(), ...leftOut]
  return {
    // Only the operator's choice may lower the number of replicas that must agree.
    offers: leftOut.length > 0 ? holders : offers,
    voters: voters.length < count ? [...voters, "a lost disk"] : voters,
  }
}

/** Chooses the newest checkpoint that enough state machine replicas hold with the same digest. */
async function agreedOf(
  access: PartitionAccess,
  all: ReadonlyArray<HeldCheckpoint>,
  offers: ReadonlyMap<string, Offer>,
): Promise<Remains> {
  const { mode } = access
  const needed = Math.max(Math.min(mode.quorum, offers.size), codingOf(mode)?.data ?? 1)
  const [held] = [...Map.groupBy(all, ({ seq, state }) => `${seq} ${state}`).values()]
    .filter((alike) => new Set(alike.map(({ replica }) => replica)).size >= needed)
    .toSorted((a, b) => (b[0]?.seq ?? 0) - (a[0]?.seq ?? 0))
  if (held === undefined)
    throw refusal(
      access,
      `no ${needed} replicas hold the same checkpoint`,
      "restore a backup. To trust a single replica's whole checkpoint, leave out the others with --without",
    )
  const { position, timeNs = 0n } = await summaryOf(access, held)
  const names = held.map(({ replica }) => replica).join(", ")
  const reached = Math.max(
    ...[...offers.values()].map(({ executed = 0 }) => executed),
    ...all.map(({ seq }) => seq),
  )
  const known =
    reached > position ? `, including at least ${reached - position} entries that a replica has executed` : ""
  const unconfirmed = held.length < mode.quorum ? " Too few replicas are left to confirm it." : ""
  const time = new Date(Number(timeNs / 1_000_000n)).toISOString()
  const summary =
    position === 0
      ? `the replicas share no checkpoint. Every call is lost${known}.`
      : `keeps the checkpoint of ${names} at entry ${position}.${unconfirmed} Calls after ${time} are lost${known}.`
  return { held: position === 0 ? [] : held, summary, mayLose: true }
}

/** Chooses the replica that would win an election: the one with the latest term, and then the most records. */
async function furthestOf(
  access: PartitionAccess,
  all: ReadonlyArray<HeldCheckpoint>,
): Promise<ReadonlyArray<HeldCheckpoint>> {
  const ranked = await Promise.all(
    all.map(async (held) => ({ held, term: (await summaryOf(access, [held])).term ?? 0 })),
  )
  return ranked
    .toSorted((a, b) => b.term - a.term || b.held.seq - a.held.seq)
    .slice(0, 1)
    .map(({ held }) => held)
}

async function summaryOf(
  access: PartitionAccess,
  held: ReadonlyArray<HeldCheckpoint>,
): Promise<CheckpointSummary> {
  for (const one of held) {
    const header = await readHeldHeader(access, one)
    if (header !== undefined) return restoreRulesOf(access.mode).read(header)
  }
  const names = held.map(({ replica }) => replica).join(", ")
  throw refusal(
    access,
    `the checkpoint of ${names} cannot be read`,
    "check the replicas, or leave them out with --without",
  )
}

function refusal({ log }: PartitionAccess, problem: string, next: string): Failure {
  return new Failure("refused", `${log.group}/${log.partition}: ${problem}. No group was created.`, next)
}
