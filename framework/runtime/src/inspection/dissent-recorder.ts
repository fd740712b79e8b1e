import {
  type Batch,
  copyString,
  decode,
  decodeEnvelope,
  digest,
  splitOutcomes,
  unlessMalformed,
} from "@lockstep/core"
import { logIdentityOf, signatureVerifierForLog } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { snapshotActor } from "./actor-snapshot.ts"
import type { InspectedPartition } from "../control/questions.ts"
import {
  decodeDissentNotice,
  type DissentNotice,
  dissentNoticeSubject,
  NOTICE_BYTES_MAX,
} from "./dissent-notice.ts"
import type { EvidenceStore } from "./evidence-store.ts"
import type { LogWitness } from "./log-witness.ts"
import {
  type ActorName,
  type ActorSnapshot,
  CALLEES_MAX,
  DISPUTED_MAX,
  type Evidence,
  type RecordedCommand,
  SAMPLE_BYTES_MAX,
} from "../reports/inspection.ts"
import { WorkBudget } from "./work-budget.ts"

const NOTICES_PER_SECOND = 100
const RECORDS_PER_SECOND = 4
const VALUE_BYTES_MAX = 16 * 1024
/** The second sample is taken this long after the disputed batch, in log time. */
const SECOND_SAMPLE_MS = 1000
/** A replica waits for a disputed batch that it has not reached, unless it is further behind than this. */
const BEHIND_ENTRIES_MAX = 10_000

/**
 * Keeps evidence when a client reports a dissent. The calls, results and states come from the replica's own memory.
 * A notice only selects them, so a false one can waste no more than the budgets allow.
 *
 * The first sample of the states is taken at once, when busy replicas are at different positions. The second one
 * is taken at a position that all replicas derive from the log.
 */
export class DissentRecorder {
  readonly #witness: LogWitness
  readonly #store: EvidenceStore
  readonly #status: () => ReplicaStatus | undefined
  readonly #records = new RateLimiter(RECORDS_PER_SECOND)
  readonly #budget = new WorkBudget()

  constructor(witness: LogWitness, store: EvidenceStore, status: () => ReplicaStatus | undefined) {
    this.#witness = witness
    this.#store = store
    this.#status = status
  }

  /**
   * Subscribes to the notices, and calls `onSplitVote` for a call whose votes have formed no quorum. Returns a function
   * that unsubscribes.
   */
  listen({ connection, group, partition }: InspectedPartition, onSplitVote?: () => void): () => void {
    const verifier = signatureVerifierForLog(logIdentityOf(group, partition))
    const rate = new RateLimiter(NOTICES_PER_SECOND)
    return connection.subscribe(dissentNoticeSubject(group.group, partition), (subject, signed) => {
      if (signed.length > NOTICE_BYTES_MAX || !rate.take()) return
      const bytes = verifier?.verifyMessage(subject, signed, senderOf) ?? signed
      const notice = decodeDissentNotice(Buffer.from(bytes))
      if (notice === undefined) return
      this.handleNotice(notice)
      // A dissent that a quorum has masked names only the dissenter's vote.
      if (notice.votes.size > 1) onSplitVote?.()
    })
  }

  handleNotice(notice: DissentNotice): void {
    const record = (): void => this.#budget.spend(() => this.#record(notice))
    const behind = notice.seq - this.#witness.seq
    // A replica that has just rejoined is behind, but still has its earlier result.
    if (behind <= 0 || this.#witness.results.find(notice.seq) !== undefined) record()
    else if (behind <= BEHIND_ENTRIES_MAX && this.#records.take())
      this.#witness.readBefore((next) => next.seq > notice.seq, SECOND_SAMPLE_MS, record)
  }

  #record({ client, seq, calls, votes }: DissentNotice): void {
    const [entry, results] = [this.#witness.entries.find(seq), this.#witness.results.find(seq)?.bytes]
    const batch = entry && batchIn(entry.bytes)
    if (entry === undefined || results === undefined || batch?.client !== client) return
    const commands = commandsOf(batch, results, calls)
    const [first] = commands
    if (first === undefined || !this.#records.take()) return
    const indexes = commands.map(({ index }) => index)
    const callees = distinct([...commands, ...this.#witness.calleesOf(seq, indexes)])
      .slice(distinct(commands).length)
      .slice(0, CALLEES_MAX)
    const withSample = (before: Evidence): Evidence => ({
      ...before,
      samples: [...before.samples, this.#sample(distinct(commands), commands)],
      ...(callees.length > 0 && { callees: [...(before.callees ?? []), this.#sample(callees, commands)] }),
    })
    const evidence = withSample({
      kind: "answers",
      seq,
      timeMs: Number(entry.timeNs / 1_000_000n),
      digest: digest(results),
      call: { type: first.type, key: first.key, method: first.method },
      commands,
      votes,
      samples: [],
      notes: [],
    })
    this.#store.add(evidence)
    const [untilNs, position] = [
      entry.timeNs + BigInt(SECOND_SAMPLE_MS) * 1_000_000n,
      this.#status()?.applied,
    ]
    const sampleAgain = (): void => {
      if (this.#status()?.applied === position) return
      this.#store.add(withSample(evidence), evidence)
    }
    if (this.#witness.timeNs <= untilNs)
      this.#witness.readBefore(
        (next) => next.timeNs > untilNs,
        SECOND_SAMPLE_MS,
        () => this.#budget.spend(sampleAgain),
      )
  }

  #sample(
    actors: ReadonlyArray<ActorName>,
    commands: ReadonlyArray<RecordedCommand>,
  ): ReadonlyArray<ActorSnapshot> {
    const status = this.#status()
    return actors.map(({ type, key }) => {
      const calls = commands.filter((one) => one.type === type && one.key === key)
      const selection = { _tag: "Evidence", args: calls.flatMap(argumentsOf) } as const
      return snapshotActor(
        status,
        { type, key, isOrdered: true },
        SAMPLE_BYTES_MAX / actors.length,
        selection,
      )
    })
  }
}

function distinct(actors: ReadonlyArray<ActorName>): ReadonlyArray<ActorName> {
  return [...new Map(actors.map((one) => [`${one.type}\0${one.key}`, one])).values()]
}

function argumentsOf({ args }: RecordedCommand): ReadonlyArray<unknown> {
  const decoded = args && unlessMalformed(() => decode(args))
  return Array.isArray(decoded) ? decoded : []
}

function senderOf(payload: Uint8Array): string {
  return `client.${decodeDissentNotice(payload)?.client}`
}

function batchIn(entry: Uint8Array): Batch | undefined {
  const envelope = unlessMalformed(() => decodeEnvelope(entry))
  return envelope?._tag === "Batch" ? envelope : undefined
}

/** Returns copies of the calls at `indexes`, or of the first calls if there are no indexes. */
function commandsOf(
  batch: Batch,
  results: Uint8Array,
  indexes: ReadonlyArray<number>,
): Array<RecordedCommand> {
  const outcomes = splitOutcomes(results, batch.commands.length)
  const chosen =
    indexes.length > 0 ? [...new Set(indexes)] : Array.from({ length: DISPUTED_MAX }, (_, i) => i)
  return chosen.flatMap((index) => {
    const [command, outcome] = [batch.commands[index], outcomes[index]]
    const name = command && batch.methods[command.method]
    if (command === undefined || outcome === undefined || name === undefined) return []
    return {
      index,
      type: copyString(name.type),
      key: copyString(command.key),
      method: copyString(name.member),
      client: copyString(batch.client),
      args: copyIfSmall(command.args),
      outcome: copyIfSmall(outcome),
      outcomeDigest: digest(outcome),
    }
  })
}

function copyIfSmall(bytes: Uint8Array): Uint8Array | undefined {
  return bytes.length > VALUE_BYTES_MAX ? undefined : new Uint8Array(bytes)
}
