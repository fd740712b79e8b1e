import { type ActorClass, defineActor, hasWorkflows } from "@lockstep/actor"
import { formatBytes } from "@lockstep/operator/text"
import { DEFAULT_MESSAGING_LIMITS, type MessagingLimits, outboxBytesMaxOf } from "@lockstep/replication"
import { possibleGroupsOf } from "@lockstep/runtime"
import { hasMessaging, messagingLimitsOf } from "./links.ts"
import { type Manifest, manifestOfGroup } from "./manifest.ts"

const MIB = 1024 * 1024
/** The outboxes may fill this share of a heap. The rest is for actors, checkpoints and garbage. */
const OUTBOX_HEAP_SHARE = 1 / 2
/** Node chooses no larger heap by itself. */
const DEFAULT_HEAP_BYTES_MAX = 4096 * MIB
/** The default sizes are halved at most this often, which leaves each class 1 MiB. */
const HALVINGS_MAX = 6

const SIZES = ["partitionBacklogBytes", "classBacklogBytes", "eventBytes"] as const
type Sizes = Pick<MessagingLimits, (typeof SIZES)[number]>

/** A group with messaging, and the number of its partitions that each replica hosts. */
export interface HostedOutboxes {
  readonly actors: ReadonlyArray<ActorClass>
  readonly limits: Sizes
  readonly partitions: ReadonlyMap<string, number>
}

/**
 * Returns the manifest with the messaging limits that suit its `memory`. The sizes that it omits are halved until they
 * fit, or are as small as they may get.
 */
export function withFittedLimits(manifest: Manifest, actors: ReadonlyArray<ActorClass>): Manifest {
  if (manifest.memory === undefined) return manifest
  for (let halvings = 0; ; halvings++) {
    const defaults = Object.fromEntries(
      SIZES.map((name) => [name, DEFAULT_MESSAGING_LIMITS[name] / 2 ** halvings]),
    )
    const fitted = { ...manifest, messaging: { ...defaults, ...manifest.messaging } }
    if (halvings === HALVINGS_MAX || findMemoryErrors(fitted, actors).length === 0) return fitted
  }
}

/** Returns a message if the manifest's messaging limits exceed its `memory`. */
export function findMemoryErrors(
  manifest: Manifest,
  actors: ReadonlyArray<ActorClass>,
): ReadonlyArray<string> {
  const heapBytes = heapBytesOf(manifest)
  const shortage =
    heapBytes === undefined ? undefined : findShortage(plannedOutboxesOf(manifest, actors), () => heapBytes)
  if (shortage === undefined) return []
  return [
    `${manifest.placeOf("memory")}: ${shortage}: add memory, or lower or remove the sizes under messaging`,
  ]
}

/** Describes the first replica whose outboxes could outgrow its heap. `heapOf` returns undefined if it is unknown. */
export function findShortage(
  groups: ReadonlyArray<HostedOutboxes>,
  heapOf: (replica: string) => number | undefined,
): string | undefined {
  const needs = new Map<string, number>()
  for (const { actors, limits, partitions } of groups) {
    const classes = actors.map((one) => defineActor(one)).filter(({ messaging }) => messaging)
    const counts = { classes: classes.length, withWorkflows: classes.filter(hasWorkflows).length }
    for (const [replica, count] of partitions)
      needs.set(replica, (needs.get(replica) ?? 0) + count * outboxBytesMaxOf(limits, counts))
  }
  for (const [replica, bytes] of needs) {
    const heapBytes = heapOf(replica) ?? Infinity
    if (bytes > OUTBOX_HEAP_SHARE * heapBytes)
      return `messages, timers, runs and events may take ${formatBytes(bytes)} at replica ${replica} before they reach their limits, but its heap of ${formatBytes(heapBytes)} has room for ${formatBytes(OUTBOX_HEAP_SHARE * heapBytes)}`
  }
  return undefined
}

/** Returns the heap that Node takes under the manifest's `memory`. */
function heapBytesOf({ memory, env }: Manifest): number | undefined {
  if (memory === undefined) return undefined
  const flagMb = Number(/.*--max[-_]old[-_]space[-_]size=(\d+)/.exec(env?.["NODE_OPTIONS"] ?? "")?.[1])
  return flagMb > 0 ? Math.min(flagMb * MIB, memory) : Math.min(memory / 2, DEFAULT_HEAP_BYTES_MAX)
}

/** Only the servers know the group of a class that names none, so it counts in the smallest one that it could have. */
function plannedOutboxesOf(
  manifest: Manifest,
  actors: ReadonlyArray<ActorClass>,
): ReadonlyArray<HostedOutboxes> {
  const possible = [...possibleGroupsOf(actors, manifest.group)].toSorted(
    ([, a], [, b]) => a.length - b.length,
  )
  const groups = Map.groupBy(
    actors,
    (one) => possible.find(([, classes]) => classes.includes(one))?.[0] ?? "",
  )
  return [...groups].flatMap(([name, classes]) => {
    if (!hasMessaging(classes)) return []
    const group = manifestOfGroup(manifest, name)
    const count = Math.ceil(
      (group.partitions * (group.voters ?? group.replicas.length)) / group.replicas.length,
    )
    const partitions = new Map(group.replicas.map((replica) => [replica.name, count]))
    return { actors: classes, limits: messagingLimitsOf(group) ?? DEFAULT_MESSAGING_LIMITS, partitions }
  })
}
