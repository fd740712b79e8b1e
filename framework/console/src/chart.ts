import type { SeriesPoint } from "@lockstep/operator/readers"
import { card, clockTimeOf, formatDuration, remark, table } from "./components.ts"
import { type Markup, markup } from "./markup.ts"

interface Chart {
  readonly title: string
  readonly meaning: string
  readonly lines: ReadonlyArray<Line>
  readonly format: (value: number) => string
}

interface Line {
  readonly name: string
  readonly colour: "first" | "second" | "alarm"
  readonly valueOf: (point: SeriesPoint) => number | undefined
}

const CHARTS: ReadonlyArray<Chart> = [
  {
    title: "Rate",
    meaning: "Errors are the calls that threw, failed or were refused.",
    format: (value) => `${value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 })}/s`,
    lines: [
      { name: "Calls", colour: "first", valueOf: (point) => point.callsPerSecond },
      { name: "Errors", colour: "alarm", valueOf: (point) => point.errorsPerSecond },
    ],
  },
  {
    title: "Latency",
    meaning: "Time in the log and on the replica, without the network to the caller.",
    format: formatDuration,
    lines: [
      { name: "p50", colour: "first", valueOf: (point) => point.latencyMs?.p50 },
      { name: "p99", colour: "second", valueOf: (point) => point.latencyMs?.p99 },
    ],
  },
]

const [WIDTH, HEIGHT] = [600, 100]
const WINDOW_MINUTES_MAX = 5
/** A line is interrupted between points that are further apart, because nothing was measured there. */
const GAP_MS_MAX = 5000
const TABLE_ROWS_MAX = 10

/** Draws a group's rate and latency up to `nowMs`. Each chart has a summary in words, and a table. */
export function renderCharts(points: ReadonlyArray<SeriesPoint>, nowMs: number): Markup {
  const ageMinutes = Math.ceil((nowMs - (points[0]?.timeMs ?? nowMs)) / 60_000)
  const minutes = Math.min(WINDOW_MINUTES_MAX, Math.max(1, ageMinutes))
  const period = { startMs: nowMs - minutes * 60_000, minutes }
  const shown = points.filter(({ timeMs }) => timeMs >= period.startMs)
  return markup`<div id="charts" class="columns">${CHARTS.map((chart) => chartOf(chart, shown, period))}</div>`
}

interface Period {
  readonly startMs: number
  readonly minutes: number
}

function chartOf(chart: Chart, points: ReadonlyArray<SeriesPoint>, period: Period): Markup {
  const { title, lines, format } = chart
  const valuesOf = (line: Line): Array<number> => points.flatMap((point) => line.valueOf(point) ?? [])
  const top = roundUp(Math.max(0, ...lines.flatMap(valuesOf)))
  const summaries = lines.map((line) => {
    const [values, latest] = [valuesOf(line), valuesOf(line).at(-1)]
    if (latest === undefined) return `${line.name}: no data.`
    return `${line.name}: latest ${format(latest)}, highest ${format(Math.max(...values))}.`
  })
  const legend = lines.map((line) => {
    const latest = valuesOf(line).at(-1)
    return markup`<span class="legend ${line.colour}">${line.name} <strong>${latest === undefined ? "–" : format(latest)}</strong></span>`
  })
  const paths = lines.toReversed().map((line) => pathsOf(line, points, { ...period, top }))
  const body = markup`<div class="chart">
    <div class="y-axis" aria-hidden="true">${[top, top / 2, 0].map((value) => markup`<span>${format(value)}</span>`)}</div>
    <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" role="img" aria-label="${title} in the last ${period.minutes} min. ${summaries.join(" ")}"><path class="grid" d="M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}"/>${paths}</svg>
    <div class="x-axis" aria-hidden="true"><span>${period.minutes} min ago</span><span>now</span></div>
  </div><details class="numbers"><summary>Latest values</summary>${remark(chart.meaning)}${tableOf(chart, points)}</details>`
  return card(title, body, legend)
}

function pathsOf(line: Line, points: ReadonlyArray<SeriesPoint>, scale: Period & { top: number }): Markup {
  const runs: Array<Array<readonly [x: string, y: string]>> = []
  let lastMs = Number.NEGATIVE_INFINITY
  for (const point of points) {
    const value = line.valueOf(point)
    if (value === undefined) continue
    if (point.timeMs - lastMs > GAP_MS_MAX) runs.push([])
    lastMs = point.timeMs
    const x = Math.min(1, (point.timeMs - scale.startMs) / (scale.minutes * 60_000))
    runs.at(-1)?.push([(WIDTH * x).toFixed(1), (HEIGHT * (1 - value / scale.top)).toFixed(1)])
  }
  // "h0" makes a single point visible as a dot.
  const stroke = runs.map((run) => `M${run.join("L")}h0`).join("")
  const area = runs.map((run) => `M${run[0]?.[0]},${HEIGHT}L${run.join("L")}V${HEIGHT}Z`).join("")
  return markup`<g class="${line.colour}"><path class="area" d="${area}"/><path class="line" d="${stroke}"/></g>`
}

function tableOf({ title, lines, format }: Chart, points: ReadonlyArray<SeriesPoint>): Markup {
  const rows = points.slice(-TABLE_ROWS_MAX).map((point) => ({
    cells: [
      clockTimeOf(point.timeMs),
      ...lines.map((line) => line.valueOf(point)).map((value) => (value === undefined ? "–" : format(value))),
    ],
  }))
  return table(`${title}: latest values`, ["Time", ...lines.map(({ name }) => name)], rows.toReversed())
}

/** Returns the next round number whose half is round too. */
function roundUp(value: number): number {
  if (value <= 0) return 1
  const power = 10 ** Math.floor(Math.log10(value))
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= value) ?? 10)
}
