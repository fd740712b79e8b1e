import type { Certificates, ClientOptions, ReplicationMode, Submission } from "../../protocol/mode.ts"
import { PrimaryBackupClient } from "./client.ts"
import { PrimaryBackupReplica } from "./replica.ts"
import { Renewals } from "./renewals.ts"
import { type PrimaryBackupOptions, rulesOf } from "./rules.ts"

/**
 * One replica, the primary, executes; the others are given what the state came to. Survives crashes, no wrong answer: nobody checks what the
 * primary says. A command may be asynchronous and use the outside world: it runs once. (Budhiraja et al., The primary-backup approach, 1993.)
 *
 * Throws RangeError for numbers that cannot be met.
 */
export function primaryBackup(options: PrimaryBackupOptions): PrimaryBackupMode {
  const rules = rulesOf(options)
  const { replicas, acknowledgements, inSyncMin, replication } = rules
  const quorum = replication === "synchronous" ? inSyncMin : acknowledgements + 1
  return Object.freeze({
    kind: "primary-backup",
    clientKey: `primary-backup/${replication}`,
    rules: { ...rules },
    replicas,
    traits: TRAITS,
    execution: "once",
    quorum,
    holders: quorum,
    uses: ["log", "journal", "checkpoints"],
    storage: "copies",
    tickMs: 50,
    certificates: ({ roster }): Certificates => new Renewals(rules, roster),
    replica: (init) => new PrimaryBackupReplica(init, rules),
    client: <Call extends Submission>(init: ClientOptions) => new PrimaryBackupClient<Call>(init),
  } satisfies PrimaryBackupMode)
}

const TRAITS = { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] } as const

/** What `primaryBackup` makes. */
export interface PrimaryBackupMode extends ReplicationMode {
  readonly traits: typeof TRAITS
  /** @deprecated Say `traits.executes`, which is `"primary"`. */
  readonly execution: "once"
}
