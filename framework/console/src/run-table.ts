import type { RunAction } from "@lockstep/operator/readers"
import type { RunSummary } from "@lockstep/runtime"
import type { RunState } from "lockstep"
import { actorLink, badge, formatDuration, link, quiet, table, time, type Tone } from "./components.ts"
import { linkToRun } from "./links.ts"
import type { Markup } from "./markup.ts"

export const RUN_TONES: Readonly<Record<RunState, Tone>> = {
  running: "accent",
  compensating: "warn",
  suspended: "bad",
  completed: "good",
  failed: "bad",
  cancelled: "plain",
  terminated: "plain",
}

export const ACTION_NAMES: Readonly<Record<RunAction, string>> = {
  resume: "Resume",
  restart: "Restart",
  cancel: "Cancel",
  terminate: "Terminate",
}

export function runTable(runs: ReadonlyArray<RunSummary>, of: "one actor" | "many actors"): Markup {
  const hasActor = of === "many actors"
  const rows = runs.map((run) => ({
    id: `run ${run.token}`,
    cells: [
      [link(linkToRun(run.id), run.workflow), " ", quiet(run.token.slice(0, 8))],
      badge(run.state, RUN_TONES[run.state]),
      ...(hasActor ? [actorLink(run)] : []),
      time(run.startedMs),
      durationOf(run),
    ],
  }))
  return table("Runs", ["Run", "State", ...(hasActor ? ["Actor"] : []), "Started", "Duration"], rows)
}

/** The duration of an open run is its age. */
export function durationOf({ startedMs, endedMs }: RunSummary): string {
  return formatDuration(Math.max(0, (endedMs ?? Date.now()) - startedMs))
}
