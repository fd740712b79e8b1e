import { type ByteWriter, downgradeOutcome, isOutdatedClient } from "@lockstep/core"
import type { CalledMethod } from "../admission.ts"
import { KEYS_METHOD } from "../key-listing.ts"

/** Converts the last outcome in `writer`, which begins at `start`. `method` is a string if no class has it. */
export type OutcomeFilter = (writer: ByteWriter, start: number, method: CalledMethod | string) => void

/** Returns the filter for a client's calls at an entry of version `semantics`. Undefined if they need none. */
export function outcomeFilterOf(semantics: number, client: string): OutcomeFilter | undefined {
  if (semantics > 5 || (semantics > 2 && !isOutdatedClient(client))) return undefined
  return (writer, start, method) =>
    downgradeOutcome(writer, start, {
      client,
      isListing: typeof method === "object" && method.member === KEYS_METHOD,
      hasDetailedOutcomes: typeof method === "string" || method.definition.semantics > 2,
    })
}

/** Whether a message that the gate refuses has an outcome. Without one, a step takes the refusal for a thrown error. */
export function answersRefusedMessages({ definition }: CalledMethod): boolean {
  return definition.semantics >= 5
}
