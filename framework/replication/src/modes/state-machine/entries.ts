import {
  CORE_ENTRIES,
  defineEntries,
  entryKind,
  type EnvelopeOf,
  operatorSource,
  replicaSource,
} from "@lockstep/core"
import {
  flag,
  hexDigest,
  optionalVarint,
  remainingBytes,
  replica,
  struct,
  varint,
} from "@lockstep/core/codec"
import { MESSAGING_ENTRY } from "../../outbox/entry.ts"
import { QUARANTINE_REQUEST } from "./quarantine-tally.ts"
import { VERDICT_ENTRIES } from "./verdict-entries.ts"
import { type Execution } from "../../protocol/stuck.ts"
import { SPLIT_ENTRY } from "../../split/entry.ts"

/** The entries of a state machine's log. `PartitionState.apply` has a case for each. */
export const STATE_MACHINE_ENTRIES = defineEntries({
  ...CORE_ENTRIES.kinds,

  /** Every replica takes and attests a checkpoint. */
  CheckpointRequest: entryKind({
    kind: 9,
    writer: operatorSource,
    body: struct({ ignored: remainingBytes }),
  }),

  Messaging: MESSAGING_ENTRY,

  /**
   * Every replica drops the stored results of the batches up to position `resultsUpTo`, and then takes and attests
   * a checkpoint. Without a position, the entry only takes up space in the log.
   */
  Compaction: entryKind({
    kind: 11,
    writer: operatorSource,
    body: struct({ resultsUpTo: optionalVarint, filler: remainingBytes }),
  }),

  /**
   * A voter needed a checkpoint at position `asOf`. Every replica takes the next checkpoint now, unless one has begun
   * since. It counts from version 4 of the execution rules.
   */
  EarlyCheckpoint: entryKind({ kind: 12, writer: undefined, body: struct({ asOf: varint }) }),
  ...VERDICT_ENTRIES,
  Split: SPLIT_ENTRY,

  /** A voter of a log without builds has later execution rules than the log. `RulesAdoption` counts these entries. */
  RulesAnnouncement: entryKind({
    kind: 19,
    writer: replicaSource,
    body: struct({ replica, semantics: varint, isConfirmed: flag }),
  }),

  /** The log's rules erase no more actors, and a replica's files have what the rescue of erased ones needs. */
  ErasuresSaved: entryKind({ kind: 20, writer: replicaSource, body: struct({ replica }) }),
  QuarantineRequest: QUARANTINE_REQUEST,

  /** A voter proposes the partition's secret, which keys its random numbers. The first counts, from version 6 of the rules. */
  Secret: entryKind({ kind: 22, writer: replicaSource, body: struct({ replica, secret: hexDigest }) }),

  /** A voter of an erasure-coded group runs this code under the schema with this number. `CodeAgreement` counts these. */
  CodeAnnouncement: entryKind({
    kind: 23,
    writer: replicaSource,
    body: struct({ replica, schema: varint, code: hexDigest }),
  }),

  /** A voter has memory for changed actors of this size. It counts until the next checkpoint: see `ChangeAllowance`. */
  ChangeAllowance: entryKind({ kind: 24, writer: replicaSource, body: struct({ replica, bytes: varint }) }),
})

export type StateMachineEnvelope = EnvelopeOf<typeof STATE_MACHINE_ENTRIES.kinds>

export function encodeCheckpointRequest(): Buffer {
  return STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: NO_BYTES })
}

export function encodeCompactionRequest(resultsUpTo: number): Buffer {
  return STATE_MACHINE_ENTRIES.encode("Compaction", { resultsUpTo, filler: NO_BYTES })
}

export function encodeLogPadding(filler: Uint8Array): Buffer {
  return STATE_MACHINE_ENTRIES.encode("Compaction", { resultsUpTo: undefined, filler })
}

export function encodeSkip(execution: Execution): Buffer {
  return STATE_MACHINE_ENTRIES.encode("Skip", { execution })
}

export function encodeLift(): Buffer {
  return STATE_MACHINE_ENTRIES.encode("Lift", {})
}

const NO_BYTES = new Uint8Array()
