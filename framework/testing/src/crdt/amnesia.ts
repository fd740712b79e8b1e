import type { VersionVector } from "@lockstep/replication/crdt"
import { type Deed, FIELDS } from "./deeds.ts"

type Deeds = ReadonlyArray<Deed>

/** Maximum number of ambiguities explored per actor. The check fails if an explanation needs more. */
const DOUBTS_MAX = 12
const ASSIGNMENTS = new Set<string>(["latest", ...FIELDS])

/**
 * Generates the other acceptable interpretations of `ops` after a disk loss.
 *
 * A replica whose disk went back in time may write without having seen operations that its peers have
 * compacted. Its removal may then spare a sum that it saw only in part, and its assignment may beat
 * assignments whose timestamps were compacted away. Generates nothing if `ops` has no such write.
 */
export function* readingsOf(deeds: Deeds, folded: VersionVector): Generator<Deeds> {
  const doubts = new Map<string, (deeds: Deeds) => Deeds>()
  for (const late of deeds.filter(({ isAfterLoss }) => isAfterLoss))
    for (const missed of deeds) {
      if (
        !folded.has(missed.dot) ||
        missed === late ||
        late.saw.has(missed.deed) ||
        missed.saw.has(late.deed)
      )
        continue
      if (late.act === "forget" && missed.act === "tally" && missed.of === late.of)
        doubts.set(`${late.deed} ${missed.dot.writer}`, (all) => sparing(all, late, missed.dot.writer))
      else if (ASSIGNMENTS.has(late.act) && missed.act === late.act && missed.stamp.ms >= late.stamp.ms)
        doubts.set(missed.deed, (all) =>
          all.map((one) => (one.deed === missed.deed ? { ...one, stamp: { ...one.stamp, ms: 0 } } : one)),
        )
    }
  const tried = [...doubts.values()].slice(0, DOUBTS_MAX)
  for (let chosen = 1; chosen < 2 ** tried.length; chosen++)
    yield tried.reduce((all, doubt, i) => ((chosen >> i) % 2 === 1 ? doubt(all) : all), deeds)
}

/** Returns `ops` as if `removal` had observed no operation of `writer`. */
function sparing(deeds: Deeds, removal: Deed, writer: string): Deeds {
  const spared = new Set(deeds.filter(({ dot }) => dot.writer === writer).map(({ deed }) => deed))
  return deeds.map((one) =>
    one.deed === removal.deed
      ? { ...one, saw: new Set([...one.saw].filter((name) => !spared.has(name))) }
      : one,
  )
}
