import { decodeEnvelope, type Entry, type Envelope, Malformed } from "@lockstep/core"

/**
 * Decodes an entry's envelope, and checks that the author it names is the entry's source in the log. Returns
 * undefined for malformed or forged entries.
 */
export function authenticEnvelopeOf(entry: Entry): Envelope | undefined {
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
 * Returns the source that an envelope must have. Undefined for operator and mode entries, whose own rules
 * check the source.
 */
function writerOf(envelope: Envelope): string | undefined {
  switch (envelope._tag) {
    case "Opening":
    case "Batch":
      return `client.${envelope.client}`
    case "Attestation":
    case "Runs":
      return `replica.${envelope.replica}`
    case "Reconfiguration":
    case "Upgrade":
    case "Waiver":
    case "ModeEntry":
      return undefined
  }
}
