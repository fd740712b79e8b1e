import { type Attestation, OPERATOR_SOURCE, type Schema, CORE_ENTRIES } from "@lockstep/core"
import { append, type AppendResult } from "../log/append.ts"
import type { Connection } from "../connection/connection.ts"
import { readEnvelopes } from "../log/envelopes.ts"
import type { LogRef } from "./membership.ts"
import { attestationsSubject, entrySubject, streamName } from "../log/subjects.ts"

/** Appends a schema upgrade entry to the log as the operator. */
export function appendSchemaUpgrade(
  connection: Connection,
  log: LogRef,
  schema: Schema,
): Promise<AppendResult> {
  return append(connection, { ...log, writer: OPERATOR_SOURCE }, CORE_ENTRIES.encode("Upgrade", schema))
}

/**
 * Returns every schema upgrade entry still in the log, whether or not it took effect. Rejects with
 * LogUnavailable.
 */
export async function readSchemaUpgradesFromLog(
  connection: Connection,
  log: LogRef,
): Promise<ReadonlyArray<{ readonly seq: number; readonly schema: Schema }>> {
  const schemas: Array<{ readonly seq: number; readonly schema: Schema }> = []
  const [stream, subject] = [
    streamName(log.group, log.partition),
    entrySubject(log.group, log.partition, OPERATOR_SOURCE),
  ]
  for await (const { seq, envelope } of readEnvelopes(connection, { stream, subject }))
    if (envelope._tag === "Upgrade") schemas.push({ seq, schema: envelope.schema })
  return schemas
}

/**
 * Iterates over the attestations in the log from position `fromSeq` on. An attestation is an entry in which a
 * replica reports the digest of its state at a checkpoint. Skips an attestation if its author is not the
 * replica that it names. Rejects with LogUnavailable if the log cannot be read.
 */
export async function* readAttestations(
  connection: Connection,
  log: LogRef,
  fromSeq: number,
): AsyncGenerator<Attestation> {
  const stream = streamName(log.group, log.partition)
  const subject = attestationsSubject(log.group, log.partition)
  for await (const { envelope, source } of readEnvelopes(connection, { stream, subject, fromSeq }))
    if (envelope._tag === "Attestation" && source === `replica.${envelope.replica}`) yield envelope
}
