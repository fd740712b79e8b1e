import { type Attributes, ROOT_CONTEXT, SpanKind, trace } from "@opentelemetry/api"
import type { HostEvent } from "../../host/events.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"

/**
 * Creates one span per failover on the new primary, from its last contact with the old primary until it
 * serves requests.
 */
export class FailoverTracer {
  readonly #attributes: Attributes

  constructor(location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
  }

  event(event: HostEvent): void {
    if (event.event !== "serves" || event.cause !== "failover") return
    const { term, before, lossWindow, silentMs } = event
    const attributes: Attributes = {
      ...this.#attributes,
      [ATTRIBUTES.epoch]: term,
      [ATTRIBUTES.primaryBefore]: before,
      [ATTRIBUTES.lossWindow]: lossWindow,
    }
    const startTime = Date.now() - silentMs
    const options = { kind: SpanKind.INTERNAL, startTime, attributes }
    trace.getTracer(INSTRUMENTATION_SCOPE).startSpan(SPANS.failover, options, ROOT_CONTEXT).end()
  }
}
