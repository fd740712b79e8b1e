import { entryKind, type EnvelopeOf, operatorSource, replicaSource } from "@lockstep/core"
import { type Codec, flag, list, replica, struct, text, varint, withValidation } from "@lockstep/core/codec"
import type { Execution } from "../../protocol/stuck.ts"

/** The most replicas that a statement can name, and that the tally remembers. */
export const REPLICAS_MAX = 64
const INCARNATION_LENGTH_MAX = 64

/** No log has this execution. A statement on it only withdraws the writer's earlier statements. */
export const NO_EXECUTION: Execution = { seq: 0, index: 0 }

export const executionCodec: Codec<Execution> = struct({ seq: varint, index: varint })

export const statementFields = {
  replica,
  /** Lets the writer recognise its statement among those of its earlier incarnations. */
  incarnation: withValidation(
    text,
    ({ length }) => length <= INCARNATION_LENGTH_MAX,
    "the id of an incarnation is too long",
  ),
  execution: executionCodec,
  /** The round whose limit the execution has exceeded. A later round voids the statement. */
  round: varint,
  /**
   * True if no incarnation of the writer has released the entry. The writer then releases nothing from that entry
   * while the statement stands.
   */
  isProven: flag,
  /** Every replica that has been a voter since the entry. */
  voters: list(replica, REPLICAS_MAX),
}

/** The entries by which a group decides to skip an execution. `VerdictTally` counts them. */
export const VERDICT_ENTRIES = {
  /**
   * A replica states that an execution has exceeded its limit, or abstains because a quorum has stated that. This
   * replaces the replica's earlier statement.
   */
  Stuck: entryKind({
    kind: 13,
    writer: replicaSource,
    body: struct({
      ...statementFields,
      /** The roster epoch up to which `voters` is complete. */
      epoch: varint,
      /** The last position that the writer had read. Lets readers ignore a statement that was delayed. */
      seen: varint,
    }),
  }),

  /** A voter claims that it has finished an execution, which begins the next round. */
  Finished: entryKind({
    kind: 14,
    writer: replicaSource,
    body: struct({ replica, execution: executionCodec }),
  }),

  /** An operator decides that an execution is skipped. */
  Skip: entryKind({ kind: 15, writer: operatorSource, body: struct({ execution: executionCodec }) }),

  /** An operator ends the quarantine of all methods. */
  Lift: entryKind({ kind: 16, writer: operatorSource, body: struct({}) }),
}

export type VerdictEntry = Exclude<EnvelopeOf<typeof VERDICT_ENTRIES>, { readonly _tag: "Unknown" }>
