import { ACTOR_ROW_PREFIX, actorRowId, OUTBOX_CLASS, parseActorRowId } from "@lockstep/actor"
import { bucketOf, digest, PAGE_TYPE, pageKeyOf, parsePageKey } from "@lockstep/core"
import { type CheckpointTransferSource, decodeCheckpointHeader } from "@lockstep/replication"
import { until } from "../control/until.ts"
import { snapshotOfStored } from "./actor-snapshot.ts"
import { askReplicas } from "./channel.ts"
import type { InspectedPartition } from "../control/questions.ts"
import {
  type ActorName,
  DISPUTED_MAX,
  DISPUTED_PAGES_MAX,
  type DisputedActor,
  type Evidence,
  type InspectionAnswers,
  isName,
  type PageName,
  SAMPLE_BYTES_MAX,
} from "../reports/inspection.ts"

/** Calls `read` with a replica's own checkpoints, and returns its result. */
export type CheckpointAccess = <Result>(read: (source: CheckpointTransferSource) => Result) => Result

/** The length to which digests are shortened. A collision only hides an actor from the diagnosis. */
const DIGEST_LENGTH = 8
const BUCKETS_MAX = 32
const READ_BYTES_MAX = 4 * 1024 * 1024
/** The time for which a replica waits for its own checkpoint to reach the disk, and for those of its peers. */
const WAIT_MS = 10_000

/**
 * Finds the actors in which a replica's diverged checkpoint differs from those of its peers, and makes every replica
 * keep its own copy of them. Only digests travel between the replicas.
 */
export async function investigateCheckpoint(
  place: InspectedPartition & { readonly replica: string },
  of: { readonly seq: number; readonly peers: ReadonlyArray<string>; readonly access: CheckpointAccess },
  keep: (evidence: Evidence) => void,
): Promise<void> {
  const { seq, access } = of
  const asking = { replicas: of.peers, from: place.replica, timeoutMs: WAIT_MS }
  const manifest = await until(() => access((source) => source.manifest(seq)), {
    timeoutMs: WAIT_MS,
    intervalMs: 100,
    ref: false,
  })
  if (manifest === undefined) throw new Error("its checkpoint is not on its disk")
  const buckets = manifest.buckets.map(shorten).join("")
  const replies = await askReplicas(place, { _tag: "Compare", seq, buckets }, asking)
  const answers = [...replies.values()].flatMap((reply) =>
    reply._tag === "Answered" && isComparison(reply.answer) ? [reply.answer] : [],
  )
  if (answers.length === 0) throw new Error("no peer compared its checkpoint")
  const ids = [
    ...new Set(access((source) => answers.flatMap((answer) => differingRowsOf(source, seq, answer)))),
  ]
  const actors = ids.flatMap((id) => (id.startsWith(ACTOR_ROW_PREFIX) && parseActorRowId(id)) || [])
  const named = disputedActorsOf(actors.filter(({ type }) => type !== OUTBOX_CLASS.type))
  const kept = named.slice(0, DISPUTED_MAX)
  const notes = [
    ...(named.length > kept.length ? [`At least ${named.length - kept.length} more actors differ.`] : []),
    ...(answers.some((one) => one.differing > one.buckets.size)
      ? ["Only a part of the state was compared."]
      : []),
    ...(actors.some(({ type }) => type === OUTBOX_CLASS.type) ? ["Messages, timers or events differ."] : []),
    ...(ids.length > actors.length ? ["The results that are stored for callers' retries differ."] : []),
  ]
  const evidence = access((source) => checkpointEvidenceOf(source, seq, kept))
  if (evidence !== undefined) keep({ ...evidence, notes })
  await askReplicas(place, { _tag: "Keep", seq, actors: kept }, asking)
}

/** Answers a peer's `Compare`. Returns undefined if the checkpoint is not on disk. */
export function compareCheckpoint(
  source: CheckpointTransferSource,
  { seq, buckets: theirs }: { readonly seq: number; readonly buckets: string },
): InspectionAnswers["Compare"] | undefined {
  const own = source.manifest(seq)?.buckets
  if (own === undefined) return undefined
  const differing = [...own.keys()].filter(
    (i) => !theirs.startsWith(shorten(own[i] ?? ""), i * DIGEST_LENGTH),
  )
  const buckets = new Map<number, ReadonlyMap<string, string>>()
  let bytes = 0
  for (const index of differing.slice(0, BUCKETS_MAX)) {
    if (bytes >= READ_BYTES_MAX) break
    const rows = [...source.bucket(seq, index)]
    bytes += rows.reduce((sum, [id, row]) => sum + id.length + row.length, 0)
    buckets.set(index, new Map(rows.map(([id, row]) => [id, shorten(digest(row))])))
  }
  return { differing: differing.length, buckets }
}

/** Returns this replica's evidence of some actors in a checkpoint, or undefined if that is not on disk. */
export function checkpointEvidenceOf(
  source: CheckpointTransferSource,
  seq: number,
  actors: ReadonlyArray<DisputedActor>,
): Evidence | undefined {
  const header = source.manifest(seq)?.header
  if (header === undefined) return undefined
  const read = (type: string, key: string): Uint8Array | undefined =>
    source.bucket(seq, bucketOf(actorRowId(type, key))).get(actorRowId(type, key))
  const sample = actors.map(({ pages: names = [], ...actor }) => {
    const pages = names.map(({ tree, page }) => {
      const row = read(PAGE_TYPE, pageKeyOf(actor, tree, page))
      return { tree, page, digest: row === undefined ? "" : digest(row) }
    })
    const snapshot = snapshotOfStored(actor, { read }, SAMPLE_BYTES_MAX / actors.length, {
      _tag: "Evidence",
      pages,
    })
    return Object.assign(snapshot, { position: seq, pages })
  })
  const timeMs = Number(decodeCheckpointHeader(header).timeNs / 1_000_000n)
  return { ...bareCheckpointEvidenceOf(seq, timeMs), digest: digest(header), samples: [sample] }
}

/** Returns evidence that only records that a checkpoint has diverged. */
export function bareCheckpointEvidenceOf(seq: number, timeMs: number): Evidence {
  return {
    kind: "checkpoint",
    seq,
    timeMs,
    digest: "",
    commands: [],
    votes: new Map(),
    samples: [],
    notes: [],
  }
}

function differingRowsOf(
  source: CheckpointTransferSource,
  seq: number,
  { buckets }: InspectionAnswers["Compare"],
): ReadonlyArray<string> {
  return [...buckets].flatMap(([index, theirs]) => {
    const own = new Map(Array.from(source.bucket(seq, index), ([id, row]) => [id, shorten(digest(row))]))
    return [...own.keys(), ...theirs.keys()].filter((id) => own.get(id) !== theirs.get(id))
  })
}

/** Reports each page under its actor. The oldest pages come first, because a difference may shift all later entries. */
function disputedActorsOf(rows: ReadonlyArray<ActorName>): ReadonlyArray<DisputedActor> {
  const parts = rows.map((row): ActorName | (ActorName & PageName) =>
    row.type === PAGE_TYPE ? parsePageKey(row.key) : row,
  )
  return Array.from(Map.groupBy(parts, ({ type, key }) => `${type}\0${key}`).values(), (own) => {
    const { type = "", key = "" } = own[0] ?? {}
    const pages = own.flatMap((part) => ("page" in part ? { tree: part.tree, page: part.page } : []))
    return { type, key, pages: pages.toSorted((a, b) => a.page - b.page).slice(0, DISPUTED_PAGES_MAX) }
  })
}

function isComparison(answer: unknown): answer is InspectionAnswers["Compare"] {
  const buckets: unknown = Reflect.get(Object(answer), "buckets")
  if (!(buckets instanceof Map) || buckets.size > BUCKETS_MAX) return false
  return [...buckets].every(
    ([index, rows]) => Number.isInteger(index) && rows instanceof Map && [...rows.keys()].every(isName),
  )
}

function shorten(whole: string): string {
  return whole.slice(0, DIGEST_LENGTH)
}
