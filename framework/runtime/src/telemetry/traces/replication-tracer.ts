import type { ReplicaId, ModeTraits } from "@lockstep/core"
import type {
  OverwrittenValue,
  RecordReplicationObserver,
  RecordDeliveryObserver,
  BackupReplicationObserver,
} from "@lockstep/replication"
import {
  type Attributes,
  type Context,
  type Link,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
} from "@opentelemetry/api"
import type { HostEvent } from "../../reports/host-event.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"

/**
 * Maximum number of trace contexts held for commands that are waiting to be replicated. A context is normally
 * released when the command's state changes are recorded for replication. That never happens if this replica
 * loses the primary role first, so a limit is needed.
 */
const CONTEXTS_MAX = 4096

/**
 * The reason why the primary stopped waiting for a backup to acknowledge a write. The replication protocol
 * supplies every reason except `"ended"`, which means that this replica stopped or began to rebuild its
 * state.
 */
type EndReason = Parameters<RecordDeliveryObserver["end"]>[0] | "ended"

/**
 * The intentional reasons for which the primary stops waiting for a backup's acknowledgement. A `replicate`
 * span that ends for one of these reasons is not marked as failed.
 */
const PLANNED_END_REASONS: ReadonlySet<EndReason> = new Set(["leaving", "removed", "hand-over", "ended"])

/**
 * Creates `replicate` spans, each of which covers sending a traced command's state changes to one other
 * replica. In primary-backup mode, these spans are part of the call's trace. In modes in which every replica
 * accepts writes, a peer may be unreachable for days, so each span starts its own trace and links to the
 * calls.
 *
 * Also creates a `merge` span, in its own trace and without links, when a concurrent write overwrites a
 * value.
 */
export class ReplicationTracer implements BackupReplicationObserver {
  readonly #attributes: Attributes
  /**
   * The trace context of each executing command's `process` span, which becomes the parent of the command's
   * `replicate` spans. The key is the encoded trace context that the caller sent.
   */
  readonly #contexts = new Map<string, Context>()
  readonly #open = new Set<ReplicationSpans>()
  readonly #usesSeparateTraces: boolean

  constructor(location: ReplicaLocation, { executes }: Pick<ModeTraits, "executes">) {
    this.#attributes = locationAttributes(location)
    this.#usesSeparateTraces = executes === "any"
  }

  /**
   * Remembers a traced command's trace context until the command's state changes are recorded for
   * replication.
   */
  executing(traceparent: string, process: Context): void {
    this.#contexts.set(traceparent, process)
    if (this.#contexts.size <= CONTEXTS_MAX) return
    for (const oldest of this.#contexts.keys()) {
      this.#contexts.delete(oldest)
      return
    }
  }

  recorded({
    position,
    traces,
  }: Parameters<BackupReplicationObserver["recorded"]>[0]): RecordReplicationObserver | undefined {
    if (this.#contexts.size === 0) return undefined
    const parents = traces.flatMap((sent) => this.#contexts.get(sent) ?? [])
    for (const sent of traces) this.#contexts.delete(sent)
    if (parents.length === 0) return undefined
    return { shipped: (backup) => this.#begin(parents, backup, position) }
  }

  event(event: HostEvent): void {
    if (event.event === "overwritten") this.#traceOverwrite(event)
    else if (event.event === "failed" || event.event === "halted") this.end()
  }

  /** Ends all open spans, because the replica's protocol has stopped. */
  end(): void {
    for (const replication of this.#open) replication.end("ended")
    this.#contexts.clear()
  }

  /**
   * Emits a `merge` span to report that a concurrent write overwrote a value. The span omits the actor's key
   * and the value, because they may be personal data. With `traceKeys`, the `overwritten` event has both.
   */
  #traceOverwrite({ type, field, by }: Omit<OverwrittenValue, "key" | "value">): void {
    const attributes = { ...this.#attributes, [ATTRIBUTES.peer]: by, [ATTRIBUTES.field]: `${type}/${field}` }
    trace
      .getTracer(INSTRUMENTATION_SCOPE)
      .startSpan(SPANS.merge, { kind: SpanKind.INTERNAL, attributes, root: true })
      .end()
  }

  #begin(parents: ReadonlyArray<Context>, backup: ReplicaId, position: number): RecordDeliveryObserver {
    const attributes = {
      ...this.#attributes,
      [this.#usesSeparateTraces ? ATTRIBUTES.peer : ATTRIBUTES.backup]: backup,
      [ATTRIBUTES.logSeq]: position,
    }
    const tracer = trace.getTracer(INSTRUMENTATION_SCOPE)
    // Not a PRODUCER span: one message carries many records, and the receiver creates no span.
    const options = { kind: SpanKind.INTERNAL, attributes }
    const spans = this.#usesSeparateTraces
      ? [tracer.startSpan(SPANS.replicate, { ...options, root: true, links: parents.flatMap(linkTo) })]
      : parents.map((parent) => tracer.startSpan(SPANS.replicate, options, parent))
    const replication = new ReplicationSpans(spans, () => this.#open.delete(replication))
    this.#open.add(replication)
    return replication
  }
}

function linkTo(parent: Context): ReadonlyArray<Link> {
  const context = trace.getSpanContext(parent)
  return context === undefined ? [] : [{ context }]
}

/**
 * The `replicate` spans for sending one record of state changes to one backup. A record can cover several
 * commands, and each traced command has its own span.
 */
class ReplicationSpans implements RecordDeliveryObserver {
  readonly #spans: ReadonlyArray<Span>
  readonly #onEnd: () => void

  constructor(spans: ReadonlyArray<Span>, onEnd: () => void) {
    this.#spans = spans
    this.#onEnd = onEnd
  }

  end(how: EndReason): void {
    this.#onEnd()
    for (const span of this.#spans) {
      if (how !== "held") span.setAttribute(ATTRIBUTES.reason, how)
      if (how !== "held" && !PLANNED_END_REASONS.has(how)) {
        span.setAttribute(ATTRIBUTES.errorType, how)
        span.setStatus({
          code: SpanStatusCode.ERROR,
          message: "The receiving replica did not acknowledge the replicated write",
        })
      }
      span.end()
    }
  }
}
