import type { RecentCall } from "@lockstep/operator/readers"
import { actorLink, badge, code, formatDuration, link, quiet, table, time, type Tone } from "./components.ts"
import { linkToTrace } from "./links.ts"
import { type Markup, markup } from "./markup.ts"

const TONES: Readonly<Record<RecentCall["outcome"], Tone>> = {
  returned: "good",
  threw: "warn",
  refused: "warn",
  failed: "bad",
}

export function callTable(
  calls: ReadonlyArray<RecentCall>,
  { hasTraces, of }: { readonly hasTraces: boolean; readonly of: "one actor" | "all actors" },
): Markup {
  const hasActor = of === "all actors"
  const columns = [
    "Time",
    ...(hasActor ? ["Actor"] : []),
    "Method",
    "Outcome",
    "Duration",
    "Caller",
    ...(hasTraces ? ["Trace"] : []),
  ]
  const rows = calls.map((call) => ({
    id: `call ${call.id}`,
    cells: [
      time(call.timeMs),
      ...(hasActor ? [actorLink(call)] : []),
      [code(call.method), call.kind !== "command" && [" ", quiet(call.kind)]],
      [badge(call.outcome, TONES[call.outcome]), call.code !== undefined && [" ", code(call.code)]],
      formatDuration(call.durationMs),
      markup`<span class="quiet clipped" title="${call.caller}">${call.caller}</span>`,
      ...(hasTraces ? [call.traceId === undefined ? "–" : link(linkToTrace(call.traceId), "Open")] : []),
    ],
  }))
  return table("Recent calls", columns, rows)
}
