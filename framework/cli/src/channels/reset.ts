import { compareChannels, isSamePlace, nameOf } from "@lockstep/operator/readers"
import { Failure, formatCount } from "@lockstep/operator/text"
import { type ChannelPosition, formatAddress, type PartitionAddress } from "@lockstep/replication"
import type { ChannelResumption } from "@lockstep/runtime"
import type { Target } from "./target.ts"
import { printEscaped } from "../terminal.ts"

interface ResetOptions {
  /** A group, or `<group>/<partition>`. */
  readonly from: string
  readonly to: string
  readonly dryRun: boolean
}

/** Moves the cursor of each selected channel whose ends have different histories. Leaves the others alone. */
export async function resetChannels(target: Target, options: ResetOptions): Promise<void> {
  const [isSource, isTarget] = [matcherOf(target, options.from), matcherOf(target, options.to)]
  const ends = target.all.filter(({ name, partitions }) =>
    partitions.some((partition) =>
      [isSource, isTarget].some((matches) => matches({ group: name, partition })),
    ),
  )
  const { channels, unread } = await compareChannels(ends, (from, to) => isSource(from) && isTarget(to))
  if (unread.length > 0)
    throw new Failure(
      "refused",
      `too few replicas of ${unread.join(", ")} have answered. Nothing was changed.`,
      "lockstep status",
    )
  if (channels.every(({ resumption }) => resumption === undefined))
    return printEscaped(
      `No channel from ${options.from} to ${options.to} has different histories at its ends. Nothing was changed.`,
    )
  for (const channel of channels) {
    const { from, to, cursor, resumption } = channel
    const receiver = ends.find(({ name }) => name === to.group)
    if (resumption === undefined || cursor === undefined || receiver === undefined) continue
    printEscaped(nameOf(channel), ...describeReset(cursor, resumption).map((line) => `  ${line}`))
    if (options.dryRun) continue
    await receiver.change({ _tag: "Reset", from, expected: cursor, to: resumption.position }, to.partition)
    const { inbound } = await receiver.read(to.partition)
    const now = inbound.find((end) => formatAddress(end.from) === formatAddress(from))?.cursor
    if (now === undefined || isSamePlace(now, cursor))
      throw new Failure(
        "unfinished",
        `the cursor of ${nameOf(channel)} has not moved.`,
        "run this command again",
      )
    printEscaped("  The channel was reset.")
  }
  if (options.dryRun) printEscaped("Nothing was changed, because of --dry-run.")
}

function matcherOf({ all }: Target, text: string): (address: PartitionAddress) => boolean {
  const matches = (address: PartitionAddress): boolean =>
    text === address.group || text === formatAddress(address)
  if (all.some(({ name, partitions }) => partitions.some((partition) => matches({ group: name, partition }))))
    return matches
  const known = all.map(
    ({ name, partitions: { length } }) => `${name}/0${length > 1 ? ` to ${name}/${length - 1}` : ""}`,
  )
  throw new Failure(
    "usage",
    `${JSON.stringify(text)} is neither a running group with messaging nor one of its partitions. Nothing was changed.`,
    `name a group, or a partition: ${known.join(", ") || "none is running"}`,
  )
}

/** Says what the two ends disagree about, as far as they still know it. */
export function describeReset(
  cursor: ChannelPosition,
  { position, trimmed, skipped, countedUpTo }: ChannelResumption,
): ReadonlyArray<string> {
  const lines = [
    `The receiver's cursor moves from batch ${formatCount(cursor.number)}${timeOf(cursor)} to the sender's batch ${formatCount(position.number)}${timeOf(position)}.`,
  ]
  if (cursor.number > position.number)
    lines.push(
      `Orphaned: the receiver has executed ${rangeOf(position.number, cursor.number)}, which the sender no longer knows of.`,
    )
  else if (cursor.number > 0 && cursor.timeUs >= position.timeUs)
    lines.push(
      `Orphaned: the receiver's batch ${formatCount(cursor.number)}, and maybe earlier ones, are not those of the sender.`,
    )
  if (trimmed > cursor.number)
    lines.push(
      `Lost: the receiver lacks ${rangeOf(cursor.number, trimmed)}, which the sender no longer keeps.`,
    )
  if (position.number > trimmed)
    lines.push(
      `Skipped: ${rangeOf(trimmed, position.number)}, which the receiver may have executed already${countedUpTo < position.number ? `. Up to batch ${formatCount(countedUpTo)}` : ""}:`,
      ...skipped.map(([method, count]) => `  ${formatCount(count)} × ${method}`),
    )
  return [...lines, `Delivery goes on with batch ${formatCount(position.number + 1)}.`]
}

function rangeOf(after: number, last: number): string {
  return last === after + 1
    ? `batch ${formatCount(last)}`
    : `batches ${formatCount(after + 1)} to ${formatCount(last)}`
}

function timeOf({ timeUs }: ChannelPosition): string {
  return timeUs === 0 ? "" : ` (${new Date(timeUs / 1000).toISOString()})`
}
