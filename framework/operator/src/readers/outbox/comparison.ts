import { formatAddress, type PartitionAddress } from "@lockstep/replication"
import type { ChannelResumption } from "@lockstep/runtime"
import { MessagingUnconfirmed } from "../../messaging/outbox.ts"
import { AGREED_START, type AgreedOutbox, type AgreedPosition, isSamePlace } from "./agreement.ts"
import type { GroupOutboxes } from "./group-outboxes.ts"

/** Both ends of one channel. An end is undefined if its partition could not be read. */
export interface ComparedChannel {
  readonly from: PartitionAddress
  readonly to: PartitionAddress
  readonly state: ChannelState
  readonly sender: Omit<AgreedOutbox["outbound"][number], "to"> | undefined
  readonly cursor: AgreedPosition | undefined
  /** Defined if only backups pause the receiver. */
  readonly leases?: AgreedOutbox["settings"]["leases"]
  /** Defined if the histories differ. */
  readonly resumption?: ChannelResumption
}

export type ChannelState =
  | "in step"
  | "behind"
  | "paused"
  | "full"
  | "not linked"
  | "workflows not enabled"
  | "stalled"
  | "histories differ"
  | "unknown"

type Outboxes = ReadonlyMap<string, { readonly address: PartitionAddress; readonly outbox: AgreedOutbox }>

/**
 * Reads both ends of the channels that `isWanted` selects. The ends are read at different moments, so numbers
 * alone cannot show that histories differ. They differ if the sender cannot continue a cursor that was the same
 * before and after the sender was asked.
 */
export async function compareChannels(
  groups: ReadonlyArray<GroupOutboxes>,
  isWanted: (from: PartitionAddress, to: PartitionAddress) => boolean,
): Promise<{ readonly channels: ReadonlyArray<ComparedChannel>; readonly unread: ReadonlyArray<string> }> {
  const readAll = async (): Promise<ReadonlyArray<ComparedChannel>> =>
    channelsOf(await readOutboxes(groups)).filter(({ from, to }) => isWanted(from, to))
  const outboxes = await readOutboxes(groups)
  const unread = groups
    .flatMap(({ name, partitions }) =>
      partitions.map((partition) => formatAddress({ group: name, partition })),
    )
    .filter((address) => !outboxes.has(address))
  const first = channelsOf(outboxes).filter(({ from, to }) => isWanted(from, to))
  if (!first.some(mayDiffer)) return { channels: first, unread }
  // Most cursors of a busy group have moved by now, and need no question.
  const suspects = withSameCursors(first.filter(mayDiffer), await readAll())
  const differing: Array<ComparedChannel> = []
  for (const channel of suspects) {
    const { from, to, cursor = AGREED_START } = channel
    const sender = groups.find(({ name }) => name === from.group)
    const resumption = await sender?.ask(from.partition, { _tag: "Resumption", to, timeUs: cursor.timeUs })
    if (resumption !== undefined && !isSamePlace(resumption.position, cursor))
      differing.push({ ...channel, state: "histories differ", resumption })
  }
  const confirmed = byName(differing.length === 0 ? [] : withSameCursors(differing, await readAll()))
  return { channels: first.map((channel) => confirmed.get(nameOf(channel)) ?? channel), unread }
}

export function nameOf({ from, to }: Pick<ComparedChannel, "from" | "to">): string {
  return `${formatAddress(from)} → ${formatAddress(to)}`
}

/** Omits the partitions that do not answer. A group's partitions are read in turn, as replicas limit their rate. */
async function readOutboxes(groups: ReadonlyArray<GroupOutboxes>): Promise<Outboxes> {
  const outboxes = new Map<string, { address: PartitionAddress; outbox: AgreedOutbox }>()
  await Promise.all(
    groups.map(async (group) => {
      for (const partition of group.partitions) {
        const address = { group: group.name, partition }
        try {
          outboxes.set(formatAddress(address), { address, outbox: await group.read(partition) })
        } catch (cause) {
          if (!(cause instanceof MessagingUnconfirmed)) throw cause
        }
      }
    }),
  )
  return outboxes
}

function channelsOf(outboxes: Outboxes): ReadonlyArray<ComparedChannel> {
  const all = [...outboxes.values()]
  const sending = byName(
    all.flatMap(({ address, outbox }) => outbox.outbound.map((end) => ({ ...end, from: address }))),
  )
  const receiving = byName(
    all.flatMap(({ address, outbox }) => outbox.inbound.map((end) => ({ ...end, to: address }))),
  )
  return [...new Map<string, Pick<ComparedChannel, "from" | "to">>([...sending, ...receiving])]
    .toSorted(([a], [b]) => ORDER.compare(a, b))
    .map(([name, { from, to }]) => {
      const [source, target] = [from, to].map((address) => outboxes.get(formatAddress(address))?.outbox)
      const ends = {
        from,
        to,
        sender: source && (sending.get(name) ?? UNUSED),
        cursor: target && (receiving.get(name)?.cursor ?? AGREED_START),
      }
      const leases = target?.settings.isPaused === false ? target.settings.leases : undefined
      return {
        from,
        to,
        sender: ends.sender,
        cursor: ends.cursor,
        leases,
        state: stateOf(ends, source, target),
      }
    })
}

const ORDER = new Intl.Collator("en", { numeric: true })
const UNUSED = { trimmed: AGREED_START, last: AGREED_START, isStalled: false }

function stateOf(
  { from, to, sender, cursor }: Omit<ComparedChannel, "state">,
  source: AgreedOutbox | undefined,
  target: AgreedOutbox | undefined,
): ChannelState {
  if (source === undefined || target === undefined || sender === undefined || cursor === undefined)
    return sender?.isStalled === true ? "stalled" : "unknown"
  if (target.settings.isPaused || target.settings.leases !== undefined) return "paused"
  if (cursor.number >= sender.last.number && !sender.isStalled) return "in step"
  const isLinked =
    from.group === to.group ||
    (source.settings.links.some(({ group }) => group === to.group) &&
      target.settings.links.some(({ group }) => group === from.group))
  if (!isLinked) return "not linked"
  if (target.backlogBytes >= target.settings.limits.partitionBacklogBytes) return "full"
  if (!sender.isStalled) return "behind"
  return source.openRuns > 0 && !target.acceptsWorkflows ? "workflows not enabled" : "stalled"
}

function mayDiffer({ sender, cursor }: ComparedChannel): boolean {
  if (sender === undefined || cursor?.isExact !== true) return false
  return !sender.last.isExact || !isSamePlace(cursor, sender.last)
}

function withSameCursors(
  channels: ReadonlyArray<ComparedChannel>,
  later: ReadonlyArray<ComparedChannel>,
): ReadonlyArray<ComparedChannel> {
  const now = byName(later)
  return channels.filter((channel) => {
    const cursor = now.get(nameOf(channel))?.cursor
    return cursor?.isExact === true && channel.cursor !== undefined && isSamePlace(cursor, channel.cursor)
  })
}

function byName<Item extends Pick<ComparedChannel, "from" | "to">>(
  items: ReadonlyArray<Item>,
): ReadonlyMap<string, Item> {
  return new Map(items.map((item) => [nameOf(item), item]))
}
