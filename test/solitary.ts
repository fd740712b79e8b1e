import {
  bytesOf,
  clientClosedError,
  type ClientId,
  decode,
  decodeOutcomes,
  encode,
  invariant,
  type ReplicaId,
} from "@lockstep/core"
import {
  type ClientCounts,
  type ClientInput,
  type ClientOptions,
  type ClientOutput,
  type ClientProtocol,
  initialStatus,
  type ReplicaInput,
  type ReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  type ReplicaStatus,
  type ReplicationMode,
  type SubmittedCall,
} from "@lockstep/replication"

/**
 * The smallest possible mode: one replica executes each request and keeps the state in memory. It uses no
 * log, journal or checkpoint, and does not order commands.
 */
export function solitary() {
  return {
    kind: "solitary",
    clientKey: "solitary",
    rules: {},
    replicas: 1,
    traits: { executes: "any", decides: "quorum", reads: ["eventual"] },
    quorum: 1,
    holders: 1,
    uses: [],
    tickMs: 50,
    certificates: () => ({ read: () => undefined, durable: undefined }),
    replica: (options) => new SolitaryReplica(options),
    client: (options) => new SolitaryClient(options),
  } as const satisfies ReplicationMode
}

/** A call on the wire. `number` identifies it among its client's calls. */
type Request = readonly [
  client: ClientId,
  number: number,
  kind: "command" | "query",
  type: string,
  key: string,
  member: string,
  args: Uint8Array,
  trace: string | undefined,
]
type Reply = readonly [number: number, outcomes: Uint8Array]

class SolitaryReplica implements ReplicaProtocol {
  readonly #options: ReplicaOptions
  /** Actor rows, by type and key. */
  readonly #rows = new Map<string, Uint8Array>()
  /** Requests in arrival order. */
  readonly #asked: Array<{ readonly client: ClientId; readonly number: number; readonly id: string }> = []
  /** Replies by client and number, so that a resent request is not executed again. */
  readonly #answers = new Map<string, ReadonlyArray<ReplicaOutput>>()

  constructor(options: ReplicaOptions) {
    this.#options = options
  }

  get status(): ReplicaStatus {
    const [actors, executed] = [this.#rows.size, this.#asked.length]
    return { ...initialStatus(this.#options), caughtUp: true, actors, executed }
  }

  step(input: ReplicaInput): ReadonlyArray<ReplicaOutput> {
    if (input._tag === "Message") return this.#execute(decode(input.bytes) as unknown as Request) // sent by SolitaryClient
    if (input._tag !== "Executed") return []
    const { token, outcomes, rows } = input.executed
    const asked = this.#asked[token]
    if (asked === undefined) return []
    const { client, number, id } = asked
    if (rows[0] !== undefined) this.#rows.set(id, rows[0])
    const answer = [{ _tag: "Send", to: client, bytes: encode([number, outcomes]) }] as const
    this.#answers.set(`${client} ${number}`, answer)
    return answer
  }

  #execute([client, number, kind, type, key, member, args, trace]: Request): ReadonlyArray<ReplicaOutput> {
    const known = this.#answers.get(`${client} ${number}`)
    if (known !== undefined) return known
    this.#answers.set(`${client} ${number}`, [])
    const id = `${type} ${key}`
    const token = this.#asked.push({ client, number, id }) - 1
    const actors = [{ type, key, id, row: this.#rows.get(id) }]
    const commands = [{ actor: 0, member, args: Buffer.from(args), trace }]
    const of = { client, session: 1, number, kind, room: Number.POSITIVE_INFINITY }
    return [{ _tag: "Execute", execution: { token, actors, commands, ...of } }]
  }
}

class SolitaryClient<Call extends SubmittedCall> implements ClientProtocol<Call> {
  readonly #client: ClientId
  readonly #replica: ReplicaId
  readonly #waiting = new Map<
    number,
    ClientOutput<Call> & { readonly _tag: "SendToReplica"; readonly call: Call }
  >()
  #last = 0

  constructor({ client, roster }: ClientOptions) {
    const [replica] = roster.voters
    invariant(replica !== undefined, "the roster must have a voter")
    this.#client = client
    this.#replica = replica
  }

  get busy(): boolean {
    return this.#waiting.size > 0
  }

  get counts(): ClientCounts {
    const [commands, waiting] = [this.#last, this.#waiting.size]
    const votes = { matched: 0, matches: new Map(), dissents: new Map(), strangers: 0 }
    return { batches: commands, commands, ...votes, appendedAgain: 0, asked: 0, waiting, unsent: 0 }
  }

  step(input: ClientInput<Call>): ReadonlyArray<ClientOutput<Call>> {
    switch (input._tag) {
      case "Submit":
        return input.calls.map((call) => this.#ask(++this.#last, call))
      case "Tick":
        return [...this.#waiting.values()] // resends, since a reply may be lost
      case "Reply":
        return this.#answered(decode(input.bytes) as unknown as Reply) // sent by SolitaryReplica
      case "Close":
        return [...this.#waiting.values()].map(({ call }) => ({
          _tag: "Fail",
          call,
          error: clientClosedError(),
        }))
      default:
        return []
    }
  }

  #ask(number: number, call: Call): ClientOutput<Call> {
    const { type, key, member, args, trace, reads } = call
    const kind = reads === undefined ? "command" : "query"
    const bytes = encode([this.#client, number, kind, type, key, member, bytesOf(args), trace])
    const asked = { _tag: "SendToReplica", replica: this.#replica, bytes, calls: [call], call } as const
    this.#waiting.set(number, asked)
    return asked
  }

  #answered([number, outcomes]: Reply): ReadonlyArray<ClientOutput<Call>> {
    const asked = this.#waiting.get(number)
    this.#waiting.delete(number)
    return asked === undefined
      ? []
      : [{ _tag: "Settle", calls: [asked.call], outcomes: decodeOutcomes(outcomes, 1) }]
  }
}
