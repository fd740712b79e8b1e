import type { VersionVector } from "@lockstep/replication/crdt"
import { type WriteOp, DELETE_ACT, LAST_WRITE_WINS_FIELD_NAMES } from "./write-ops.ts"

type WriteOps = ReadonlyArray<WriteOp>

/**
 * Limits the checker's search for a write history that explains an actor's value after a disk loss. Some
 * write conflicts then have two acceptable results. The checker tries every combination of results for at
 * most this many conflicts per actor. If no combination explains the value, the check fails.
 */
const AMBIGUITIES_MAX = 12
const ASSIGNMENTS = new Set<string>(["latest", ...LAST_WRITE_WINS_FIELD_NAMES])

/**
 * Generates variants of the write history `ops`. After a disk loss, the checker accepts an actor's value if
 * one of these variants explains the value.
 *
 * A replica that lost data may make a write without having seen operations that its peers have already
 * pruned. Such a write may cause two acceptable anomalies:
 *
 * If the write removes a counter, the increments of another writer may survive, even increments that the
 * removing replica had seen.
 *
 * If the write assigns a value, it may win over concurrent assignments that have later timestamps, because
 * pruning discarded those timestamps.
 *
 * If the write increments a counter field that was deleted meanwhile, `lockstep compact` may have sealed that
 * counter. The increment then counts as deleted.
 *
 * Generates nothing if `ops` contains no such write.
 */
export function* acceptableHistoriesAfterDiskLoss(ops: WriteOps, pruned: VersionVector): Generator<WriteOps> {
  const ambiguities = new Map<string, (ops: WriteOps) => WriteOps>()
  for (const late of ops.filter(({ isAfterLoss }) => isAfterLoss))
    for (const missed of ops) {
      if (
        late.act === "count" &&
        missed.act === DELETE_ACT &&
        !late.saw.has(missed.deed) &&
        !missed.saw.has(late.deed)
      )
        ambiguities.set(`${missed.deed} seals ${late.dot.writer}`, (all) =>
          withoutUnawareIncrements(all, missed, late.dot.writer),
        )
      if (
        !pruned.has(missed.dot) ||
        missed === late ||
        late.saw.has(missed.deed) ||
        missed.saw.has(late.deed)
      )
        continue
      if (removesCounter(late, missed))
        ambiguities.set(`${late.deed} ${missed.dot.writer}`, (all) =>
          withWriterUnobserved(all, late, missed.dot.writer),
        )
      else if (ASSIGNMENTS.has(late.act) && missed.act === late.act && missed.stamp.ms >= late.stamp.ms)
        ambiguities.set(missed.deed, (all) =>
          all.map((one) => (one.deed === missed.deed ? { ...one, stamp: { ...one.stamp, ms: 0 } } : one)),
        )
    }
  const tried = [...ambiguities.values()].slice(0, AMBIGUITIES_MAX)
  for (let chosen = 1; chosen < 2 ** tried.length; chosen++)
    yield tried.reduce((all, ambiguity, i) => ((chosen >> i) % 2 === 1 ? ambiguity(all) : all), ops)
}

function removesCounter(removal: WriteOp, increment: WriteOp): boolean {
  if (removal.act === DELETE_ACT) return increment.act === "tally" || increment.act === "count"
  return removal.act === "forget" && increment.act === "tally" && increment.of === removal.of
}

/** Returns `ops` without the increments that `writer` made to the counter field without having seen `deletion`. */
function withoutUnawareIncrements(ops: WriteOps, deletion: WriteOp, writer: string): WriteOps {
  return ops.filter(({ act, dot, saw }) => act !== "count" || dot.writer !== writer || saw.has(deletion.deed))
}

/**
 * Returns a copy of `ops` in which the operation `removal` has seen none of the increments made by `writer`.
 */
function withWriterUnobserved(ops: WriteOps, removal: WriteOp, writer: string): WriteOps {
  const increments = ops.filter(
    ({ act, dot }) => dot.writer === writer && (act === "tally" || act === "count"),
  )
  const spared = new Set(increments.map(({ deed }) => deed))
  return ops.map((one) =>
    one.deed === removal.deed
      ? { ...one, saw: new Set([...one.saw].filter((name) => !spared.has(name))) }
      : one,
  )
}
