import { type ActorClass, Command, Replicated, stateMachine } from "lockstep"
import type { ReplicationMode } from "@lockstep/replication"

/** An actor that only counts the payloads it receives, so that the benchmark measures their transport. */
export interface PayloadCounter {
  /** Returns the new count. */
  send(content: string): number
}

/** The fault tolerance settings, by their names in the table. */
export const VARIANTS = {
  "f = 1, any fault": stateMachine({ faults: 1, faultModel: "byzantine" }),
  "f = 2, any fault": stateMachine({ faults: 2, faultModel: "byzantine" }),
  "f = 1, crashes": stateMachine({ faults: 1, faultModel: "crash" }),
  "f = 2, crashes": stateMachine({ faults: 2, faultModel: "crash" }),
} satisfies Readonly<Record<string, ReplicationMode>>

export type VariantName = keyof typeof VARIANTS

/** Returns the actor class in this mode. */
export function payloadCounterOf(mode: ReplicationMode): ActorClass<PayloadCounter> {
  @Replicated({ name: "bench/Parcel", version: 1, mode })
  class ReplicatedPayloadCounter implements PayloadCounter {
    sent = 0

    @Command()
    send(content: string): number {
      if (content.length > 0) this.sent++
      return this.sent
    }
  }
  return ReplicatedPayloadCounter
}

/** The environment variable that selects a replica process's variant. */
export const VARIANT = "BENCH_VARIANT"

const [, mode = VARIANTS["f = 1, any fault"]] =
  Object.entries(VARIANTS).find(([name]) => name === process.env[VARIANT]) ?? []

export const actors = [payloadCounterOf(mode)]
