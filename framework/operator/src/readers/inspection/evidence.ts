import { callerNameOfClientId, decode, decodeOutcomes, Malformed } from "@lockstep/core"
import type { Evidence, InspectionAnswers } from "@lockstep/runtime"
import { formatCountOf } from "../../text/figures.ts"
import { compareCopies, divergedCopiesOf, jsonFormOf, type ReplicaSnapshot } from "./comparison.ts"
import type {
  ActorInspection,
  DisputedCommand,
  DissentInspection,
  DissentSummary,
  UnreadCopy,
} from "./report.ts"
import { groupValues, textOfValue } from "./value-text.ts"

type EvidenceSummary = InspectionAnswers["Dissents"][number]
type RecordedCommand = Evidence["commands"][number]

const SHOWN_CALLEES_MAX = 8

/** A record, with the replica that has sent it. */
export interface ReplicaEvidence extends Evidence {
  readonly replica: string
}

/** Summarises the replicas' records of one position. A call that is disputed there comes before a checkpoint. */
export function summariseDissent(partition: number, records: ReadonlyArray<EvidenceSummary>): DissentSummary {
  const kind = records.some((record) => record.kind === "answers") ? "answers" : "checkpoint"
  const own = records.filter((record) => record.kind === kind)
  const call = mostCommonOf(own, (record) => JSON.stringify(record.call))?.call
  const { seq = 0, timeMs = 0 } = mostCommonOf(own, (record) => String(record.timeMs)) ?? {}
  // A record without a digest comes from a replica that has found its own checkpoint wrong.
  const isConfirmed =
    new Set(own.map(({ digest }) => digest)).size > 1 || own.some(({ digest }) => digest === "")
  return {
    partition,
    seq,
    kind,
    timeMs,
    isConfirmed,
    ...(call && { call: `${call.type}(${JSON.stringify(call.key)}).${call.method}` }),
  }
}

/** Joins the replicas' records of one position. `unread` lists the replicas without a record. */
export function describeDissent(
  place: { readonly group: string; readonly partition: number; readonly isSigned: boolean },
  records: ReadonlyArray<ReplicaEvidence>,
  unread: ReadonlyArray<UnreadCopy>,
): DissentInspection {
  const { group, partition } = place
  const summary = summariseDissent(partition, records)
  const answers = records.filter(({ kind }) => kind === "answers")
  const commands = commandsOf(answers, place.isSigned)
  const compare = (part: "samples" | "callees"): ReadonlyArray<ActorInspection> => {
    const snapshots = records.flatMap(({ replica, [part]: samples = [] }) =>
      samples.flat().map((one) => Object.assign(one, { replica })),
    )
    return Array.from(Map.groupBy(snapshots, ({ type, key }) => `${type}\0${key}`).values(), (all) => {
      const { type = "", key = "" } = all[0] ?? {}
      return Object.assign({ group, partition, type, key }, compareCopies(comparableCopiesOf(all), unread))
    })
  }
  const callees = compare("callees")
  const differing = ["diverged", "unsettled"].flatMap((verdict) =>
    callees.filter((one) => one.verdict === verdict),
  )
  const actors = [...compare("samples"), ...differing.slice(0, SHOWN_CALLEES_MAX)]
  const isLater = actors.some(({ replicas }) =>
    replicas.some((copy) => "position" in copy && copy.position !== summary.seq),
  )
  const isUnnamed =
    summary.isConfirmed === true && answers.length > 0 && commands.every((one) => one.answers.length < 2)
  const notes = [
    ...records.flatMap((record) => record.notes),
    ...voteNotesOf(answers),
    ...(callees.length > 0
      ? [
          `The copies differ for ${differing.length} of ${formatCountOf(callees.length, "callee")}${differing.length > SHOWN_CALLEES_MAX ? `. The first ${SHOWN_CALLEES_MAX} are shown` : ""}.`,
        ]
      : []),
    ...(summary.isConfirmed === true ? [] : ["The replicas' own records show no difference."]),
    ...(isUnnamed ? ["The results of the batch differ, but the caller could not tell in which call."] : []),
    ...(isLater
      ? [`A state of another position than ${summary.seq} may include the changes of other calls.`]
      : []),
    ...(actors.length === 0 ? unread.map(({ replica, detail }) => `${replica} ${detail}.`) : []),
  ]
  return { group, ...summary, commands, actors, notes: [...new Set(notes)] }
}

/** Returns one copy per replica. Prefers a position that proves a divergence, then one that most replicas share. */
function comparableCopiesOf(all: ReadonlyArray<ReplicaSnapshot>): ReadonlyArray<ReplicaSnapshot> {
  const byReplica = [...Map.groupBy(all, ({ replica }) => replica).values()]
  const candidates = [...new Set(all.map(({ position }) => position))].map((position) => {
    const copies = byReplica.flatMap((own) => own.find((one) => one.position === position) ?? own.slice(0, 1))
    const there = copies.filter((one) => one.position === position)
    return {
      copies,
      position: position ?? 0,
      score: there.length + (divergedCopiesOf(there) ? byReplica.length : 0),
    }
  })
  return candidates.toSorted((a, b) => b.score - a.score || a.position - b.position)[0]?.copies ?? []
}

function commandsOf(
  records: ReadonlyArray<ReplicaEvidence>,
  isSigned: boolean,
): ReadonlyArray<DisputedCommand> {
  const recorded = records.flatMap(({ replica, commands }) =>
    commands.map((command) => ({ replica, command })),
  )
  const all = [...Map.groupBy(recorded, ({ command }) => command.index).values()].flatMap((same) => {
    const agreed = mostCommonOf(same, ({ command }) =>
      JSON.stringify({ ...command, outcome: 0, outcomeDigest: 0 }),
    )
    if (agreed === undefined) return []
    const { index, type, key, method, client, args } = agreed.command
    const answers = groupValues(
      same.map(({ replica, command }) => ({
        replica,
        identity: command.outcomeDigest,
        text: answerTextOf(command),
      })),
    )
    const caller = (isSigned ? callerNameOfClientId(client) : undefined) ?? client
    return { index, type, key, method, args: jsonFormOf(argumentsIn(args)), caller, answers }
  })
  const disputed = all.filter(({ answers }) => answers.length > 1)
  return (disputed.length > 0 ? disputed : all).toSorted((a, b) => a.index - b.index)
}

/** A replica that lies may send a caller something else than it records. */
function voteNotesOf(records: ReadonlyArray<ReplicaEvidence>): ReadonlyArray<string> {
  const votes = mostCommonOf(records, (record) => JSON.stringify([...record.votes]))?.votes ?? []
  return [...votes].flatMap(([replica, digest]) => {
    const own = records.find((record) => record.replica === replica)
    const claim = `The caller reports a result with digest ${digest.slice(0, 8)} from ${replica}`
    if (own === undefined) return `${claim}, which has no record of it.`
    return own.digest === digest ? [] : `${claim}, which has recorded another one.`
  })
}

function argumentsIn(bytes: Uint8Array | undefined): unknown {
  try {
    const sent = bytes === undefined ? "(too large to keep)" : decode(bytes)
    // A call with an idempotency key wraps its arguments.
    return Reflect.get(Object(sent), "args") ?? sent
  } catch (cause) {
    if (cause instanceof Malformed) return "(malformed)"
    throw cause
  }
}

function answerTextOf({ outcome: bytes, outcomeDigest }: RecordedCommand): string {
  const [outcome] = bytes === undefined ? [] : decodeOutcomes(bytes, 1)
  if (outcome === undefined) return `a large result with digest ${outcomeDigest.slice(0, 8)}`
  if (outcome._tag === "Returned") return textOfValue(outcome.value)
  return outcome._tag === "Threw"
    ? `threw ${textOfValue(outcome.code)} with ${textOfValue(outcome.data)}`
    : `${outcome.reason}: ${textOfValue(outcome.detail)}`
}

function mostCommonOf<Item>(
  items: ReadonlyArray<Item>,
  identityOf: (item: Item) => string,
): Item | undefined {
  return [...Map.groupBy(items, identityOf).values()].toSorted((a, b) => b.length - a.length)[0]?.[0]
}
