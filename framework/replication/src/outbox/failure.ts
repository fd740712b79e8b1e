import { type CanonicalValue, decodeOutcomes, isSuccessOutcome, bareOutcomeOf } from "@lockstep/core"
import type { DeliveryResult } from "./outbox-ports.ts"

// Replicas store these texts in dead letters. Change them only with `SEMANTICS_VERSION`.

const TEXT_LENGTH_MAX = 1000

/** Returns why a message becomes a dead letter, given its handler's encoded outcome. Undefined on success. */
export function failureOf(encoded: Uint8Array): DeliveryResult["failure"] {
  if (isSuccessOutcome(encoded)) return undefined
  const [outcome] = decodeOutcomes(bareOutcomeOf(encoded), 1)
  if (outcome === undefined || outcome._tag === "Returned") return undefined
  if (outcome._tag === "Refused") return { code: outcome.reason, detail: shorten(outcome.detail) }
  return { code: shorten(outcome.code), detail: shorten(describe(outcome.data)) }
}

function describe(data: CanonicalValue): string {
  if (data === null || data === undefined) return ""
  return JSON.stringify(data, (_, value: unknown) => {
    if (value instanceof Map || value instanceof Set || value instanceof Uint8Array) return [...value]
    return typeof value === "bigint" ? String(value) : value
  })
}

function shorten(text: string): string {
  return text.slice(0, TEXT_LENGTH_MAX).toWellFormed()
}
