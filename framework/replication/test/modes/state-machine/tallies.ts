import type { ActorClass } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  decodeEnvelope,
  decodeOutcomes,
  decodeStatement,
  decodeVote,
  encodeVoteRequest,
  encodeSessionOpening,
  encodeShared,
  encodeUpgrade,
  type ReplicaId,
  SessionId,
} from "@lockstep/core"
import { decodeCheckpointHeader, type ReplicationMode } from "@lockstep/replication"
import { Cluster } from "../../harness/cluster.ts"
import type { Node } from "../../harness/node.ts"
import { at } from "../../harness/now.ts"

const client = ClientId("someone")
/** Time enough for a request that led to nothing to be made again. */
const SETTLED_MS = 6000

/** What a replica's vote says. */
interface Said {
  readonly replica: ReplicaId
  readonly number: number
  readonly value: unknown
}

/** Replicas that tally and take checkpoints, and a client that writes its batches itself and believes nobody: what each replica answers can be seen. */
export class Tallies extends Cluster {
  readonly commands: Array<{ readonly seq: number; readonly number: number; readonly amount: number }> = []
  readonly #session: SessionId

  constructor(mode: ReplicationMode, actor: ActorClass, how?: { readonly checkpoints: "none" }) {
    super(mode, { actors: [actor], ...(how === undefined && { checkpointEveryBatches: 3 }) })
    this.#session = SessionId(this.put(encodeSessionOpening({ client, number: 0 })))
  }

  get members(): ReadonlyArray<Node> {
    return this.names.map((name) => this.node(name))
  }

  member(index: number): Node {
    const member = this.members[index]
    if (member === undefined) throw new Error(`no replica ${index}`)
    return member
  }

  /** A batch of one command gets into the log: its number. */
  add(amount: number): number {
    const writer = new BatchWriter()
    const number = this.commands.length + 1
    writer.add("Tally", "add", "key", encodeShared([amount]), undefined)
    const batch = writer.seal({ client, session: this.#session, number, settledBelow: 0 })
    this.commands.push({ seq: this.put(batch), number, amount })
    return number
  }

  /** An operator, or whoever is named, states what version the tally has. */
  state(number: number, version: number, source?: string): number {
    return this.put(encodeUpgrade({ number, versions: new Map([["Tally", version]]) }), source)
  }

  /** Everything moves until nothing is left to move, nor to be asked again. */
  settle(members = this.members): void {
    this.advance(
      SETTLED_MS,
      members.map(({ name }) => name),
    )
  }

  /** Time passes for one replica, and what is under way to it arrives. */
  pass(member: Node): void {
    this.nowMs += 500
    member.hear()
    member.step({ _tag: "Tick" }, at(this.nowMs))
  }

  /** The client asks a replica for its vote on a batch once more. */
  inquire(member: Node, number: number): void {
    member.step({
      _tag: "Message",
      bytes: encodeVoteRequest({ client, session: this.#session, number, wants: "bytes" }),
    })
  }

  /** All votes that anybody ever cast. */
  get said(): ReadonlyArray<Said> {
    return this.seen.sent.flatMap(({ from, bytes }) => {
      const vote = decodeVote(bytes)
      const { number, count } = decodeStatement(vote.statement)
      const [outcome] = decodeOutcomes(vote.bytes ?? new Uint8Array(), count)
      if (outcome === undefined) return []
      const value = outcome._tag === "Returned" ? outcome.value : outcome._tag
      return [{ replica: from, number, value }]
    })
  }

  /** What votes said of a batch. */
  answers(number: number): ReadonlyArray<string> {
    return this.said
      .filter((said) => said.number === number)
      .map(({ replica, value }) => `${replica}: ${String(value)}`)
  }

  /** Why a replica has not gone on. */
  waitsOf({ name }: Node): ReadonlyArray<string> {
    return this.seen.waits.flatMap(({ replica, detail }) => (replica === name ? [detail] : []))
  }

  /** Why replicas have halted. */
  get halted(): ReadonlyArray<string> {
    return this.seen.halts.flatMap(({ does, report }) => (does === "Halt" ? [report.reason] : []))
  }

  /** How many replicas attest in the log that their disks hold a checkpoint at this position. */
  holders(seq: number): number {
    const holders = new Set<string>()
    for (const { payload, source } of this.log.entries) {
      const envelope = decodeEnvelope(payload)
      if (envelope._tag === "Attestation" && envelope.seq === seq && envelope.durable) holders.add(source)
    }
    return holders.size
  }
}

/** The schema that the newest checkpoint on a disk was taken with. */
export function keptSchema({ disk }: Node): unknown {
  const { newest } = disk.checkpoints
  if (newest === undefined) return undefined
  const { seq, schema, since } = decodeCheckpointHeader(newest.header)
  return { seq, since, number: schema.number, versions: Object.fromEntries(schema.versions) }
}
