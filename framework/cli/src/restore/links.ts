import { actorRowId, OUTBOX_CLASS } from "@lockstep/actor"
import { bucketOf, GroupName, type Partitioning } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  type GroupDescriptor,
  GroupMismatch,
  UnknownGroup,
} from "@lockstep/nats"
import { MessagingRefused, MessagingUnconfirmed, readOutboxes } from "@lockstep/operator"
import { askVoters, unsettledSplitOf } from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import {
  changeStoredLinks,
  decodeBucket,
  encodeBucket,
  type Link,
  SETTINGS_ROW_KEY,
} from "@lockstep/replication"
import type { ArchiveRecord } from "../backup/archive.ts"
import { hasMessaging, linkedGroupsOf } from "../manifest/links.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { refusal } from "./replacement.ts"
import type { RestoreTarget } from "./target.ts"

type Records = () => AsyncIterable<ArchiveRecord>

const SETTINGS_ROW_ID = actorRowId(OUTBOX_CLASS.type, SETTINGS_ROW_KEY)
const SURVEY_TIMEOUT_MS = 4000

/**
 * Returns the saved state with links that fit the groups that are not restored. Those may have split since the backup,
 * and a restored group sends before an operator could correct it. Throws a `Failure` if their own links do not fit.
 */
export async function withCurrentLinks(
  connection: Connection,
  manifest: Manifest,
  { targets, records }: { readonly targets: ReadonlyArray<RestoreTarget>; readonly records: Records },
): Promise<Records> {
  if (!targets.some(({ group }) => hasMessaging(group.classes.actors))) return records
  const others = new Map<string, Partitioning>()
  for (const name of groupNamesOf(manifest).filter((one) => targets.every((target) => target.name !== one))) {
    const live = await findGroup(connection, name)
    others.set(name, live === undefined ? manifestOfGroup(manifest, name) : await presentOf(connection, live))
    for (const target of live === undefined ? [] : targets)
      if (target.saved.partitions > 1 && linkedGroupsOf(manifest, name).includes(target.name))
        await checkSender(connection, name, target)
  }
  const correct = (link: Link): Link => {
    const receiver = others.get(link.group)
    if (receiver === undefined || fits(link, receiver)) return link
    const { group, quorum, classes } = link
    return { group, quorum, classes, partitions: receiver.partitions, ...(receiver.tags && { tags: true }) }
  }
  const bucket = bucketOf(SETTINGS_ROW_ID)
  return async function* () {
    for await (const record of records()) {
      if (record._tag !== "Bucket" || record.index !== bucket) yield record
      else {
        const rows = new Map(decodeBucket(record.bytes, bucket))
        const row = rows.get(SETTINGS_ROW_ID)
        if (row !== undefined) rows.set(SETTINGS_ROW_ID, changeStoredLinks(row, correct))
        yield { ...record, bytes: encodeBucket(rows) }
      }
    }
  }
}

/** An interrupted split may have divided the group before its metadata says so. */
async function presentOf(connection: Connection, group: GroupDescriptor): Promise<Partitioning> {
  const split = unsettledSplitOf(await askVoters(connection, group))
  return { ...group, partitions: split?.unpublishedPartitions ?? group.partitions }
}

function findGroup(connection: Connection, name: string): Promise<GroupDescriptor | undefined> {
  return describeGroup(connection, GroupName(name)).catch((cause: unknown) => {
    if (cause instanceof UnknownGroup || cause instanceof GroupMismatch) return undefined
    throw cause
  })
}

async function checkSender(
  connection: Connection,
  sender: string,
  { name, saved }: RestoreTarget,
): Promise<void> {
  const links = await readOutboxes(connection, { group: sender, deadlineMs: SURVEY_TIMEOUT_MS }).then(
    (outboxes) => outboxes.map(({ settings }) => settings.links.find(({ group }) => group === name)),
    async (cause: unknown) => {
      if (!(cause instanceof MessagingUnconfirmed || cause instanceof MessagingRefused)) throw cause
      return [await findGroup(connection, name)] // a sender that is down has known the present group
    },
  )
  const stale = links.find((link) => link !== undefined && !fits(link, saved))
  if (stale !== undefined)
    throw refusal(
      `group ${name} was saved with ${saved.partitions} partitions, but group ${sender} sends to it as if it had ${formatCountOf(stale.partitions, "partition")}, so its messages would miss their actors.`,
      `restore both groups together, or first split group ${name} with lockstep apply`,
    )
}

/** A link may be ahead of its receiver: the messages for the missing partitions wait for the split. */
function fits(link: Partitioning, { partitions, tags = false }: Partitioning): boolean {
  return partitions === 1 || (link.partitions % partitions === 0 && (link.tags ?? false) === tags)
}
