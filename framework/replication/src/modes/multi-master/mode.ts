import { convergingFields, lastWrittenFields } from "../../crdt/state.ts"
import type { ClientOptions, ReplicationMode, Submission } from "../../protocol/mode.ts"
import { MultiMasterClient } from "./client.ts"
import { MultiMasterReplica } from "./replica.ts"
import type { Conflicts } from "../../crdt/rules.ts"

/** How to make the mode of a class whose replicas all take writes. */
export interface MultiMasterOptions {
  /** `lastWriteWins()` or `crdt()`. */
  readonly conflicts: Conflicts
  /** Replicas of a group that hosts such a class, at least. Default: 2. */
  readonly replicas?: number
}

/**
 * Every replica executes commands, and answers without asking the others, also while it is cut off from all of them; what it did reaches them as soon as it can, and
 * all come to the same state. A command may be asynchronous and use the outside world: it runs once, at one replica. (Shapiro et al., Conflict-free replicated data
 * types, 2011.)
 *
 * Throws RangeError for numbers that cannot be met.
 */
export function multiMaster({ conflicts, replicas = 2 }: MultiMasterOptions): MultiMasterMode {
  if (!Number.isSafeInteger(replicas) || replicas < 1)
    throw new RangeError(`replicas is ${replicas}, and must be a whole number from 1`)
  return Object.freeze({
    kind: "multi-master",
    clientKey: "multi-master",
    rules: { conflicts: conflicts.kind, clockErrorMs: conflicts.clockErrorMs },
    replicas,
    traits: TRAITS,
    quorum: 1,
    holders: 1,
    uses: ["journal", "checkpoints"],
    storage: "copies",
    state: conflicts.kind === "crdt" ? convergingFields : lastWrittenFields,
    tickMs: 50,
    certificates: () => ({ read: () => undefined, durable: undefined }),
    replica: (init) => new MultiMasterReplica(init, conflicts),
    client: <Call extends Submission>(init: ClientOptions) => new MultiMasterClient<Call>(init),
  } satisfies MultiMasterMode)
}

const TRAITS = { executes: "any", decides: "quorum", reads: ["eventual"] } as const

/** What `multiMaster` makes. */
export interface MultiMasterMode extends ReplicationMode {
  readonly traits: typeof TRAITS
}
