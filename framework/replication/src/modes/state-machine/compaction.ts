import {
  ByteReader,
  encodeModeSpecificEntry,
  type Envelope,
  Malformed,
  OPERATOR_SOURCE,
} from "@lockstep/core"

const COMPACTION_KIND = 11

/**
 * Encodes the operator's entry at which every replica drops the stored results of the batches up to position
 * `resultsUpTo`, and then takes and attests a checkpoint.
 */
export function encodeCompactionRequest(resultsUpTo: number): Buffer {
  return encodeModeSpecificEntry(COMPACTION_KIND, (writer) => writer.varint(resultsUpTo + 1))
}

/** Encodes an operator's entry that has no effect, and only takes up space in the log. */
export function encodeLogPadding(filler: Uint8Array): Buffer {
  return encodeModeSpecificEntry(COMPACTION_KIND, (writer) => {
    writer.varint(0)
    writer.raw(filler)
  })
}

/** Whether the entry is an operator's compaction request or padding. */
export function isCompactionEntry(envelope: Envelope | undefined, source: string): boolean {
  return (
    envelope?._tag === "ModeSpecificEntry" && envelope.kind === COMPACTION_KIND && source === OPERATOR_SOURCE
  )
}

/** Returns the `resultsUpTo` of a compaction request. Returns undefined for any other entry. */
export function decodeCompactionRequest(envelope: Envelope | undefined, source: string): number | undefined {
  if (envelope?._tag !== "ModeSpecificEntry" || !isCompactionEntry(envelope, source)) return undefined
  try {
    const value = new ByteReader(envelope.body).varint()
    return value === 0 ? undefined : value - 1
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}
