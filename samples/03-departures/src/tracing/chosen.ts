import { CLIENT, durationMs, ERROR, type ResourceSpans, type Span, textOf } from "./otlp.ts"

/** A span with its source process and its descendants. */
export interface SpanTree {
  readonly span: Span
  readonly service: string
  /** The replica's name, or empty for a client's span. */
  readonly replica: string
  /** Child spans, ordered by start time. */
  readonly children: ReadonlyArray<SpanTree>
}

/** A call that the page shows. */
export interface ChosenCall {
  readonly title: string
  /** Explains why this call was chosen. */
  readonly why: string
  /** The call's span tree, or undefined if no such call was sampled. */
  readonly call: SpanTree | undefined
}

export interface Outage {
  readonly replica: string
  readonly fromMs: number
  readonly untilMs: number
}

/** Chooses three calls: the slowest, one with a dissenting vote, and one made during a replica's outage. */
export function chooseCalls(
  processes: ReadonlyArray<ResourceSpans>,
  outage: Outage,
): ReadonlyArray<ChosenCall> {
  const allSpans = processes.flatMap(({ resource, scopeSpans }) =>
    scopeSpans.flatMap(({ spans }) =>
      spans.map((span) => ({ span, service: textOf(resource.attributes, "service.name"), resource })),
    ),
  )
  const parents = Map.groupBy(allSpans, ({ span }) => span.parentSpanId ?? "")
  const treeOf = ({ span, service, resource }: (typeof allSpans)[number]): SpanTree => ({
    span,
    service,
    replica: service === "lockstep-replica" ? textOf(resource.attributes, "lockstep.replica") : "",
    children: (parents.get(span.spanId) ?? []).map(treeOf).toSorted(byStartTime),
  })
  const calls = allSpans
    .filter(({ span }) => span.kind === CLIENT && span.status.code !== ERROR)
    .map(treeOf)
    .toSorted(byStartTime)
  // Calls that are traced only because of a dissent have an unsampled parent span.
  const sampled = calls.filter(({ span }) => (span.parentSpanId ?? "") === "")
  const slowest = sampled.toSorted((a, b) => durationMs(b.span) - durationMs(a.span))[0]
  const others = calls.filter((call) => call !== slowest)
  const dissented = others.filter((call) => votes(call, "dissent") > 0)
  const duringOutage = others.filter(
    (call) =>
      votes(call, "missing") > 0 &&
      startMs(call) >= outage.fromMs &&
      startMs(call) <= outage.untilMs &&
      !flattenTree(call).some(({ replica }) => replica === outage.replica),
  )
  return [
    {
      title: "The slowest call",
      why: `The slowest of the ${sampled.length.toLocaleString("en-US")} sampled calls that succeeded. An unsampled call may have been slower.`,
      call: slowest,
    },
    {
      title: "A call with a wrong result from one replica",
      why: `The first of ${dissented.length.toLocaleString("en-US")} traced calls with a dissenting vote (lockstep.votes.dissent above 0). Most of them were not sampled, and are traced only because of the dissent.`,
      call: dissented[0],
    },
    {
      title: `A call while ${outage.replica} was down`,
      why: `The first of ${duringOutage.length.toLocaleString("en-US")} sampled calls that started while ${outage.replica} was down, were decided with at least one vote missing (lockstep.votes.missing above 0), and have no spans from ${outage.replica}.`,
      call: duringOutage[0],
    },
  ]
}

/** Returns a span and all its descendants. */
export function flattenTree(tree: SpanTree): ReadonlyArray<SpanTree> {
  return [tree, ...tree.children.flatMap(flattenTree)]
}

/** Returns the number of dissenting or missing votes at the time the call was decided. */
function votes({ span }: SpanTree, of: "dissent" | "missing"): number {
  return Number(textOf(span.attributes, `lockstep.votes.${of}`))
}

function startMs({ span }: SpanTree): number {
  return Number(BigInt(span.startTimeUnixNano) / 1000n) / 1000
}

function byStartTime(a: SpanTree, b: SpanTree): number {
  return Number(BigInt(a.span.startTimeUnixNano) - BigInt(b.span.startTimeUnixNano))
}
