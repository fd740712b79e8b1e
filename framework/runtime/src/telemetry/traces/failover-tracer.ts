import { type Attributes, ROOT_CONTEXT, SpanKind, trace } from "@opentelemetry/api"
import type { HostEvent } from "../../reports/host-event.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"

/**
 * Creates a span for each failover in which this replica becomes the primary. The span starts at this
 * replica's last contact with the old primary, and ends when this replica starts to serve requests.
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
    const startTime = Date.now() - Math.round(silentMs)
    const options = { kind: SpanKind.INTERNAL, startTime, attributes }
    trace.getTracer(INSTRUMENTATION_SCOPE).startSpan(SPANS.failover, options, ROOT_CONTEXT).end()
  }
}
