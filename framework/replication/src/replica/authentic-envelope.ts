import { decodeEnvelope, type Entry, type Envelope, Malformed } from "@lockstep/core"

/**
 * Decodes the payload (envelope) of a log entry, and checks that the author named in the payload is the
 * writer that the log recorded. Returns undefined for malformed or forged entries.
 */
export function decodeAuthenticatedEnvelope(entry: Entry): Envelope | undefined {
  try {
    const envelope = decodeEnvelope(entry.payload)
    const writer = writerOf(envelope)
    return writer === undefined || entry.source === writer ? envelope : undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

/**
 * Returns the writer that the log must have recorded for an entry with this payload. Returns undefined for
 * operator entries and mode-specific entries, because the code that applies them checks the writer.
 */
function writerOf(envelope: Envelope): string | undefined {
  switch (envelope._tag) {
    case "Opening":
    case "Batch":
      return `client.${envelope.client}`
    case "Attestation":
    case "BuildAnnouncement":
      return `replica.${envelope.replica}`
    case "Reconfiguration":
    case "Upgrade":
    case "RateLimits":
    case "AbandonBuild":
    case "ModeSpecificEntry":
      return undefined
  }
}
