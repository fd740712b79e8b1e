import { inspect } from "node:util"
import {
  decodeOutcomes,
  decodeVoteStatement,
  decodeVote,
  digest,
  splitOutcomes,
  type VoteStatement,
  unlessMalformed,
} from "@lockstep/core"
import { type Connection, readEnvelopes, streamName } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "./survey.ts"
import { compareNames } from "../../text/figures.ts"

/** A call for which replicas returned different results. */
export interface Dissent {
  readonly heardMs: number
  readonly partition: number
  readonly seq: number
  /** The call, such as `bank/Account("ada").deposit`. Undefined if the log entry cannot be read. */
  readonly call: string | undefined
  /** The distinct results, ordered by most votes first. */
  readonly answers: ReadonlyArray<{ readonly replicas: ReadonlyArray<string>; readonly text: string }>
}

/** The votes on one batch. */
interface Ballot {
  readonly statement: VoteStatement
  readonly heardMs: number
  readonly votes: Map<string, { readonly outcomes: string; readonly bytes: Buffer }>
  calls?: Promise<ReadonlyArray<string>>
}

const BALLOTS_MAX = 2048
const VOTERS_MAX = 64
const DISSENTS_MAX = 20
/** Results larger than this are shown only as a digest. */
const BYTES_MAX = 16 * 1024
const TEXT_LENGTH_MAX = 500

/**
 * Detects dissents: calls for which replicas returned different results. Replicas send their votes only to
 * the caller, so this class subscribes to those messages and compares them. It sees only the votes sent while
 * it is connected.
 */
export class VoteDisagreementMonitor {
  readonly #connection: Connection
  readonly #ballots = new Map<string, Ballot>()
  readonly #splitBallots = new Map<string, Ballot>()

  constructor(connection: Connection, { group, signed }: GroupStatusSnapshot) {
    this.#connection = connection
    // Replies to a caller with a name use `answer`, also in a group without keys.
    for (const prefix of signed === true ? ["answer"] : ["answer", "vote"])
      connection.subscribe(`${prefix}.${group}.>`, (subject, bytes) => {
        unlessMalformed(() => this.#handleVote(subject, bytes))
      })
  }

  /** Returns the recent calls for which replicas returned different results, newest first. */
  latest(): Promise<ReadonlyArray<Dissent>> {
    return Promise.all(
      [...this.#splitBallots.values()]
        .toReversed()
        .map(async (ballot) =>
          dissentOf(ballot, await (ballot.calls ??= callsAt(this.#connection, ballot.statement))),
        ),
    )
  }

  #handleVote(subject: string, message: Uint8Array): void {
    const { replica, bytes, parts, statement: text } = decodeVote(message)
    const statement = decodeVoteStatement(text)
    const { group, partition, seq, client, session, number, outcomes } = statement
    const [, ofGroup, sender] = subject.split(".")
    if (ofGroup !== group || sender !== replica) return
    const key = `${partition} ${seq} ${client} ${session} ${number}`
    const ballot: Ballot = this.#ballots.get(key) ?? { statement, heardMs: Date.now(), votes: new Map() }
    if (ballot.votes.has(replica) || ballot.votes.size >= VOTERS_MAX) return
    ballot.votes.set(replica, {
      outcomes,
      bytes: Buffer.from(parts > 1 || bytes.length > BYTES_MAX ? [] : bytes),
    })
    trim(this.#ballots.set(key, ballot), BALLOTS_MAX)
    if (outcomes !== ballot.statement.outcomes) trim(this.#splitBallots.set(key, ballot), DISSENTS_MAX)
  }
}

function trim(ballots: Map<string, Ballot>, sizeMax: number): void {
  if (ballots.size > sizeMax) ballots.delete(ballots.keys().next().value ?? "")
}

/**
 * Given the replicas' conflicting votes on one batch of calls, describes the first call for which the
 * replicas returned different results.
 */
function dissentOf({ statement, heardMs, votes }: Ballot, calls: ReadonlyArray<string>): Dissent {
  const { partition, seq, count } = statement
  const sides = [...Map.groupBy(votes, ([, { outcomes }]) => outcomes)].map(([outcomes, equal]) => {
    const whole = equal.map(([, { bytes }]) => bytes).find((bytes) => digest(bytes) === outcomes)
    const parts = whole && unlessMalformed(() => splitOutcomes(whole, count))
    return { outcomes, parts, replicas: equal.map(([replica]) => replica).toSorted(compareNames) }
  })
  const [first = [], ...others] = sides.flatMap(({ parts }) => (parts === undefined ? [] : [parts]))
  const index =
    count === 1 ? 0 : first.findIndex((part, i) => others.some((other) => other[i]?.equals(part) !== true))
  const answers = sides
    .toSorted((a, b) => b.replicas.length - a.replicas.length)
    .map(({ replicas, outcomes, parts }) => ({
      replicas,
      text: textOf(parts?.[index]) ?? `a result with digest ${outcomes.slice(0, 8)}`,
    }))
  return { heardMs, partition, seq, call: calls[index], answers }
}

function textOf(bytes: Buffer | undefined): string | undefined {
  const [outcome] = bytes === undefined ? [] : decodeOutcomes(bytes, 1)
  if (outcome === undefined) return undefined
  if (outcome._tag === "Returned") return formatValue(outcome.value)
  return outcome._tag === "Threw"
    ? `threw ${formatValue(outcome.code)} with ${formatValue(outcome.data)}`
    : `${outcome.reason}: ${formatValue(outcome.detail)}`
}

function formatValue(value: unknown): string {
  const text = inspect(value, { depth: 8, breakLength: Number.POSITIVE_INFINITY, compact: true })
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}…` : text
}

async function callsAt(
  connection: Connection,
  { group, partition, seq }: VoteStatement,
): Promise<ReadonlyArray<string>> {
  try {
    const from = {
      stream: streamName(group, partition),
      subject: `cmd.${group}.${partition}.>`,
      fromSeq: seq,
    }
    const next = await readEnvelopes(connection, from).next()
    const batch = next.done !== true && next.value.seq === seq ? next.value.envelope : undefined
    if (batch?._tag !== "Batch") return []
    return batch.commands.map(
      ({ method, key }) =>
        `${batch.methods[method]?.type}(${JSON.stringify(key)}).${batch.methods[method]?.member}`,
    )
  } catch {
    return [] // the entry was truncated, or this user may not read the log
  }
}
