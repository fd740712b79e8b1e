import type { ActorClass } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  decodeEnvelope,
  decodeOutcomes,
  decodeVoteStatement,
  decodeVote,
  encodeVoteRequest,
  encodeIntoSharedBuffer,
  type ReplicaId,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import { decodeCheckpointHeader, type ReplicationMode } from "@lockstep/replication"
import { Cluster } from "../../harness/cluster.ts"
import type { Node } from "../../harness/node.ts"
import { at } from "../../harness/now.ts"

const client = ClientId("someone--rqhmv")
/** Long enough for an unanswered request to be retried. */
const SETTLED_MS = 6000

/** The content of a replica's vote. */
interface Said {
  readonly replica: ReplicaId
  readonly number: number
  readonly value: unknown
}

/**
 * A cluster of `Tally` replicas that take checkpoints. Tests append batches directly and inspect each
 * replica's vote.
 */
export class Tallies extends Cluster {
  readonly commands: Array<{ readonly seq: number; readonly number: number; readonly amount: number }> = []
  readonly #session: SessionId

  constructor(mode: ReplicationMode, actor: ActorClass, how?: { readonly checkpoints: "none" }) {
    super(mode, { actors: [actor], ...(how === undefined && { checkpointEveryBatches: 3 }) })
    this.#session = SessionId(this.put(CORE_ENTRIES.encode("Opening", { client, number: 0 })))
  }

  get members(): ReadonlyArray<Node> {
    return this.names.map((name) => this.node(name))
  }

  member(index: number): Node {
    const member = this.members[index]
    if (member === undefined) throw new Error(`no replica ${index}`)
    return member
  }

  /** Appends a batch with one command and returns the command's number. */
  add(amount: number): number {
    const writer = new BatchWriter()
    const number = this.commands.length + 1
    writer.add("Tally", "add", "key", encodeIntoSharedBuffer([amount]), undefined)
    const batch = writer.seal({ client, session: this.#session, number, settledBelow: 0 })
    this.commands.push({ seq: this.put(batch), number, amount })
    return number
  }

  /** Appends a schema with this `Tally` version, from `source` (default: the operator). */
  state(number: number, version: number, source?: string): number {
    return this.put(
      CORE_ENTRIES.encode("Upgrade", { number, versions: new Map([["Tally", version]]) }),
      source,
    )
  }

  /** Delivers all messages, including retries. */
  settle(members = this.members): void {
    this.advance(
      SETTLED_MS,
      members.map(({ name }) => name),
    )
  }

  /** Advances time by 500 ms, then delivers one replica's inbox and ticks it. */
  pass(member: Node): void {
    this.nowMs += 500
    member.hear()
    member.step({ _tag: "Tick" }, at(this.nowMs))
  }

  /** Asks a replica to repeat its vote on a batch. */
  inquire(member: Node, number: number): void {
    member.step({
      _tag: "Message",
      bytes: encodeVoteRequest({ client, session: this.#session, number, wants: "bytes" }),
    })
  }

  /** All votes cast so far. */
  get said(): ReadonlyArray<Said> {
    return this.seen.sent.flatMap(({ from, bytes }) => {
      const vote = decodeVote(bytes)
      const { number, count } = decodeVoteStatement(vote.statement)
      const [outcome] = decodeOutcomes(vote.bytes ?? new Uint8Array(), count)
      if (outcome === undefined) return []
      const value = outcome._tag === "Returned" ? outcome.value : outcome._tag
      return [{ replica: from, number, value }]
    })
  }

  /** Lists the votes on a batch as "replica: value". */
  answers(number: number): ReadonlyArray<string> {
    return this.said
      .filter((said) => said.number === number)
      .map(({ replica, value }) => `${replica}: ${String(value)}`)
  }

  /** Lists the reasons that a replica gave for waiting. */
  waitsOf({ name }: Node): ReadonlyArray<string> {
    return this.seen.waits.flatMap(({ replica, detail }) => (replica === name ? [detail] : []))
  }

  /** The reasons for all halts. */
  get halted(): ReadonlyArray<string> {
    return this.seen.halts.flatMap(({ does, report }) => (does === "Halt" ? [report.reason] : []))
  }

  /** Counts the replicas that attest a durable checkpoint at `seq`. */
  holders(seq: number): number {
    const holders = new Set<string>()
    for (const { payload, source } of this.log.entries) {
      const envelope = decodeEnvelope(payload)
      if (envelope._tag === "Attestation" && envelope.seq === seq && envelope.durable) holders.add(source)
    }
    return holders.size
  }
}

/** Returns the schema of the newest checkpoint on a node's disk. */
export function keptSchema({ disk }: Node): unknown {
  const { newest } = disk.checkpoints
  if (newest === undefined) return undefined
  const { seq, schema, since } = decodeCheckpointHeader(newest.header)
  return { seq, since, number: schema.number, versions: Object.fromEntries(schema.versions) }
}
