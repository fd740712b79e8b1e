import { type Attributes, ROOT_CONTEXT, SpanKind, trace } from "@opentelemetry/api"
import type { HostEvent } from "../../reports/host-event.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"

/**
 * Creates a single span for a replica's log replay at startup. The individual commands were already traced
 * when they first executed.
 */
export class ReplayTracer {
  readonly #attributes: Attributes
  #startMs: number | undefined
  /** Position of the checkpoint that the replay starts from, or 0 if there is none. */
  #from = 0

  constructor(location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
  }

  event(event: HostEvent): void {
    switch (event.event) {
      case "attached":
        this.#startMs ??= Date.now()
        return
      case "restored":
      case "installed":
        this.#from = event.seq
        return
      case "rejoining":
        this.#from = 0
        this.#startMs = undefined
        return
      case "caught-up":
        return this.#replayed(event.seq, event.executed)
      default: // unrelated to replay
    }
  }

  #replayed(to: number, commands: number): void {
    const startTime = this.#startMs
    this.#startMs = undefined
    if (commands === 0 || startTime === undefined) return
    const attributes = {
      ...this.#attributes,
      [ATTRIBUTES.replayFrom]: this.#from,
      [ATTRIBUTES.replayTo]: to,
      [ATTRIBUTES.replayCommands]: commands,
    }
    const options = { kind: SpanKind.INTERNAL, startTime, attributes }
    trace.getTracer(INSTRUMENTATION_SCOPE).startSpan(SPANS.replay, options, ROOT_CONTEXT).end()
  }
}
