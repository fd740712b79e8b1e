import { type DetailedStep, OmittedValue } from "@lockstep/operator/readers"
import type { RunStep } from "lockstep"
import { actorLink, badge, code, facts, formatDuration, idOf, quiet, time } from "./components.ts"
import { type Content, type Markup, markup } from "./markup.ts"
import { placePeriods } from "./time-scale.ts"
import { valueTree } from "./value-tree.ts"

/** Shows steps as bars on one axis. `nowMs` ends the bars of open steps. */
export function timelineOf(steps: ReadonlyArray<DetailedStep>, nowMs: number): Markup {
  // The log's clock may be ahead of this machine's.
  const lastMs = Math.max(...steps.map(({ startedMs, endedMs }) => endedMs ?? Math.max(startedMs, nowMs)))
  const firstMs = steps[0]?.startedMs ?? lastMs
  const extents = placePeriods(steps.map(({ startedMs, endedMs = lastMs }) => ({ startedMs, endedMs })))
  const rows = steps.map((step, index) => {
    const { number, startedMs, endedMs = lastMs } = step
    const { from = 0, to = 0 } = extents[index] ?? {}
    const label = `starts after ${formatDuration(startedMs - firstMs)}`
    const bar = markup`<svg class="${styleOf(step)}" role="img" aria-label="${label}"><title>${label}</title><line x2="100%" y1="50%" y2="50%"/><rect x="${percentOf(from)}" y="15%" width="${percentOf(to - from)}" height="70%" rx="2"/></svg>`
    return markup`<li id="${idOf(`step ${number}`)}" class="step"><span class="step-name">${quiet(number)}<span>${stepNameOf(step)} ${marksOf(step)}</span></span>${bar}<span class="step-time">${formatDuration(endedMs - startedMs)}</span>${detailsOf(step)}</li>`
  })
  return markup`<div class="ruler" aria-hidden="true"><span>Step</span><div><span>${time(firstMs)}</span><span>+${formatDuration(lastMs - firstMs)}</span></div></div><ol class="steps">${rows}</ol>`
}

/** Names a step. A call links to its actor. */
export function stepNameOf({ kind, target }: RunStep): Content {
  if (kind === "sleep") return "Sleep"
  if (kind === "until") return "Condition"
  if (kind === "effect") return ["Effect ", code(target)]
  const callee = calleeOf(target)
  return [
    kind === "child" && "Child run ",
    callee ? [actorLink(callee), code(`.${callee.method}`)] : code(target),
  ]
}

/** Describes the progress of an open step: its deadline, or its attempts. */
export function progressOf({ kind, dueMs, attempt, error }: RunStep): Content {
  return [
    dueMs !== undefined && quiet([kind === "sleep" ? "until " : "times out ", time(dueMs)]),
    attempt !== undefined && quiet(`attempt ${attempt}`),
    error !== undefined && [" ", badge(`last error: ${error}`, "warn")],
  ]
}

/** Shows each argument of a call or a run. Returns undefined if there is none. */
export function argumentsOf(args: unknown): Content {
  if (!Array.isArray(args)) return valueOf(args)
  return args.length === 0 ? undefined : args.map((argument) => valueTree(argument))
}

function detailsOf(step: DetailedStep): Content {
  const { args, mismatchedArgs, condition, failures = [], result, errorData } = step
  const attempts = failures.map(
    (failure) =>
      markup`<div>${quiet(time(failure.atMs))} ${badge(failure.code, "warn")} ${failure.detail}</div>`,
  )
  const entries = [
    ["Arguments", argumentsOf(args)],
    [
      "New arguments",
      mismatchedArgs === undefined ? undefined : (argumentsOf(mismatchedArgs) ?? quiet("No arguments")),
    ],
    ["Source", condition === undefined ? undefined : code(condition)],
    ["Failed attempts", attempts.length === 0 ? undefined : attempts],
    ["Result", valueOf(result)],
    ["Error", valueOf(errorData ?? undefined)],
  ] as const
  return entries.some(([, value]) => value !== undefined) && facts(entries)
}

function valueOf(value: unknown): Content {
  if (value === undefined) return undefined
  return value instanceof OmittedValue ? quiet(value.toString()) : valueTree(value)
}

function percentOf(part: number): string {
  return `${(100 * part).toFixed(2)}%`
}

function styleOf(step: RunStep): string {
  const { kind, isUndo, endedMs, error } = step
  const colour = isUndo ? "undo" : kind === "sleep" || kind === "until" ? "second" : "first"
  if (endedMs === undefined) return `${colour} open`
  if (error === undefined) return colour
  return isCancelled(step) ? "muted" : "alarm"
}

/** A call cannot be cancelled, so its method has thrown that code. */
function isCancelled({ kind, error }: RunStep): boolean {
  return error === "Cancelled" && kind !== "call"
}

function marksOf(step: RunStep): Content {
  const { isUndo, endedMs, error } = step
  return [
    isUndo && [badge("undo", "warn"), " "],
    endedMs === undefined
      ? [badge("waiting", "accent"), " ", progressOf(step)]
      : error !== undefined && badge(error, isCancelled(step) ? "plain" : "bad"),
  ]
}

/** Reads a target of the form `Wallet("ada").charge`. */
function calleeOf(target: string): { type: string; key: string; method: string } | undefined {
  const [, type, key, method] = /^([^\s(]+)\(("(?:[^"\\]|\\.)*")\)\.(.+)$/s.exec(target) ?? []
  if (type === undefined || key === undefined || method === undefined) return undefined
  try {
    return { type, key: JSON.parse(key), method }
  } catch {
    return undefined // a listing may shorten a target
  }
}
