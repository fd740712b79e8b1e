import { isSampled } from "@lockstep/actor"
import type { QuorumObserver, QuorumRoundResult } from "@lockstep/replication"
import { type Attributes, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { toWallClockMs } from "./clock.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"
import { decodeTraceContext } from "./traceparent.ts"

/**
 * Creates spans for the quorum reads and writes that this replica coordinates in `leaderless` mode. One
 * quorum read or write can serve several calls, and each call's trace gets its own span. The spans are
 * created only when the read or write ends, so no span can be left open.
 */
export class QuorumTracer implements QuorumObserver {
  readonly #attributes: Attributes

  constructor(location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
  }

  begin({ kind, needed, traces }: Parameters<QuorumObserver["begin"]>[0]): (end: QuorumRoundResult) => void {
    const sinceMs = performance.now()
    return ({ isReached, asked, answered, repaired }) => {
      const attributes = {
        ...this.#attributes,
        [ATTRIBUTES.quorumRequired]: needed,
        [ATTRIBUTES.quorumAsked]: asked.toSorted(),
        [ATTRIBUTES.quorumAnswered]: answered.toSorted(),
        [ATTRIBUTES.quorumRepaired]: repaired.toSorted(),
        ...(!isReached && { [ATTRIBUTES.errorType]: "NoQuorum" }),
      }
      const options = { kind: SpanKind.INTERNAL, attributes, startTime: toWallClockMs(sinceMs) }
      for (const parent of traces.filter(isSampled).flatMap((sent) => decodeTraceContext(sent) ?? [])) {
        const span = trace.getTracer(INSTRUMENTATION_SCOPE).startSpan(SPANS.quorum(kind), options, parent)
        if (!isReached)
          span.setStatus({
            code: SpanStatusCode.ERROR,
            message: "Too few replicas replied to reach a quorum",
          })
        span.end(toWallClockMs(performance.now()))
      }
    }
  }
}
