import type { QuorumObserver, RoundEnd } from "@lockstep/replication"
import { type Attributes, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { wallMs } from "./clock.ts"
import { ATTRIBUTES, SCOPE, SPANS } from "../names.ts"
import { aboutPlace, type Place } from "../place.ts"
import { contextOf } from "./traceparent.ts"

/**
 * Creates a span for each quorum round of a leaderless coordinator, in the trace of every call involved.
 * Spans are created when the round ends, so none can be left open.
 */
export class Rounds implements QuorumObserver {
  readonly #about: Attributes

  constructor(place: Place) {
    this.#about = aboutPlace(place)
  }

  begin({ kind, needed, traces }: Parameters<QuorumObserver["begin"]>[0]): (end: RoundEnd) => void {
    const sinceMs = performance.now()
    return ({ isReached, asked, answered, repaired }) => {
      const attributes = {
        ...this.#about,
        [ATTRIBUTES.quorumRequired]: needed,
        [ATTRIBUTES.quorumAsked]: asked.toSorted(),
        [ATTRIBUTES.quorumAnswered]: answered.toSorted(),
        [ATTRIBUTES.quorumRepaired]: repaired.toSorted(),
        ...(!isReached && { [ATTRIBUTES.errorType]: "NoQuorum" }),
      }
      const options = { kind: SpanKind.INTERNAL, attributes, startTime: wallMs(sinceMs) }
      for (const parent of traces.flatMap((sent) => contextOf(sent) ?? [])) {
        const span = trace.getTracer(SCOPE).startSpan(SPANS.quorum(kind), options, parent)
        if (!isReached)
          span.setStatus({
            code: SpanStatusCode.ERROR,
            message: "Too few replicas replied to reach a quorum",
          })
        span.end(wallMs(performance.now()))
      }
    }
  }
}
