import type { Digest, ReplicaId, Roster } from "@lockstep/core"
import type {
  TermStatus,
  ClockReading,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
  ReplicaStatus,
  ReplicationMode,
} from "@lockstep/replication"

/** A protocol that records its inputs and returns scripted outputs, for testing the shell in isolation. */
export class ScriptedReplica implements ReplicaProtocol {
  readonly incarnation: string
  readonly journal: ReadonlyArray<string>
  readonly options: ReplicaOptions
  readonly inputs: Array<ReplicaInput> = []
  readonly times: Array<number | undefined> = []
  term: TermStatus | undefined
  answer: (input: ReplicaInput) => ReadonlyArray<ReplicaOutput> = () => []
  readonly #roster: Roster

  constructor(options: ReplicaOptions) {
    const { incarnation = "", journal = [], roster } = options
    this.options = options
    this.incarnation = incarnation
    this.journal = [...journal].map((record) => Buffer.from(record).toString())
    this.#roster = roster
  }

  /** The inputs, without ticks and log events. */
  get told(): ReadonlyArray<ReplicaInput> {
    return this.inputs.filter(({ _tag }) => !["Tick", "Attached", "Entries"].includes(_tag))
  }

  step(input: ReplicaInput, now?: ClockReading): ReadonlyArray<ReplicaOutput> {
    this.inputs.push(input)
    this.times.push(now?.monotonicMs)
    return this.answer(input)
  }

  get status(): ReplicaStatus {
    return {
      applied: 0,
      chain: "" as Digest, // never compared
      from: 1,
      caughtUp: false,
      halted: undefined,
      actors: 0,
      resident: 0,
      sessions: 0,
      executed: 0,
      stable: 0,
      durable: 0,
      roster: this.#roster,
      role: "voter",
      onProbation: false,
      probation: undefined,
      schema: { number: 0, versions: new Map() },
      waits: undefined,
      repeated: 0,
      malformed: 0,
      ...(this.term && { term: this.term }),
      stateDigest: () => "" as Digest, // never compared
    }
  }
}

/** Returns a mode with a primary. Each protocol instance is appended to its replica's list in `made`. */
export function scripted(made: Map<ReplicaId, Array<ScriptedReplica>>): ReplicationMode {
  const unused = (): never => {
    throw new Error("no client calls a scripted replica")
  }
  return {
    kind: "scripted",
    clientKey: "scripted",
    rules: {},
    replicas: 3,
    traits: { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] },
    quorum: 1,
    holders: 1,
    uses: ["log", "journal", "checkpoints"],
    storage: "copies",
    tickMs: 20,
    certificates: unused,
    client: unused,
    replica: (options) => {
      const replica = new ScriptedReplica(options)
      made.set(options.replica, [...(made.get(options.replica) ?? []), replica])
      return replica
    },
  }
}
