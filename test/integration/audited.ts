import { logs, metrics, propagation, SpanStatusCode, trace } from "@opentelemetry/api"
import type { ReplicationMode } from "@lockstep/replication"
import { type ActorContext, Command, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"

const tracer = trace.getTracer("test/audited")
const logger = logs.getLogger("test/audited")
const counter = metrics.getMeter("test/audited").createCounter("audited.records")

const Patient = z.string().refine(async () => new Promise<boolean>((resolve) => setTimeout(resolve, 1, true)))

/** Returns an actor class that is instrumented with the ordinary OpenTelemetry API. */
export function auditedIn(mode: ReplicationMode) {
  @Replicated({ name: "test/Audited", version: 1, mode })
  class Audited {
    ids: Array<string> = []

    constructor() {
      tracer.startSpan("construct").end()
    }

    /** Returns the zero-based index of the entry. */
    @Command()
    record(id: string): number {
      return tracer.startActiveSpan("audit", { attributes: { id } }, (span) => {
        span.setAttribute("tenant", propagation.getActiveBaggage()?.getEntry("tenant")?.value ?? "none")
        span.addEvent("checked").recordException(new Error("none"))
        tracer.startSpan("inner").end()
        tracer.startSpan("detached", { root: true }).end()
        counter.add(1)
        logger.emit({ eventName: "recorded", body: id })
        trace.getActiveSpan()?.setStatus({ code: SpanStatusCode.OK }).addEvent("active")
        span.end()
        return this.ids.push(id) - 1
      })
    }

    @Command()
    clock(): number {
      return tracer.startActiveSpan("clock", () => performance.now())
    }

    /** Returns a span id, which differs between replicas and between runs. */
    @Command()
    decide(_: string, context: ActorContext): string {
      const span = tracer.startSpan("decide")
      span.end()
      return `${context.seq} ${span.spanContext().spanId}`
    }

    /** Its schema is asynchronous, and runs in the caller. */
    @Command({ args: [Patient] })
    greet(name: string): string {
      return `hello ${name}`
    }

    @Query()
    all(): ReadonlyArray<string> {
      return tracer.startActiveSpan("read", (span) => {
        span.end()
        return this.ids
      })
    }
  }
  return Audited
}

/** The classes that a replica process hosts. */
export const actors = [auditedIn(stateMachine({ faults: 1, faultModel: "byzantine" }))]
