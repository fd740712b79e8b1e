import { inspect } from "node:util"
import type {
  ActorCopy,
  ActorInspection,
  DissentInspection,
  InspectedTable,
  JsonForm,
  ReplicaValue,
} from "@lockstep/operator/readers"
import { formatCountOf, quoteForShell } from "@lockstep/operator/text"
import { shownValueOf } from "@lockstep/runtime/dynamic"

// The lines hold users' text, so pass them through `printable`.

interface Paging {
  /** The command that shows the actor. */
  readonly command?: string | undefined
  /** The table that is shown instead of the whole actor. */
  readonly table?: string | undefined
}

/** Returns the lines that show an actor. Replicas with equal copies share one section. */
export function formatActor(inspection: ActorInspection, paging: Paging = {}): ReadonlyArray<string> {
  const hidden = paging.table === undefined ? {} : { fields: {}, timers: [], events: [] }
  const copies = inspection.replicas.flatMap((copy) => ("bytes" in copy ? { ...copy, ...hidden } : []))
  const sections = Map.groupBy(copies, (copy) =>
    JSON.stringify({ ...copy, replica: 0, position: 0, bytes: 0 }),
  )
  return [
    `${nameOf(inspection)} in group ${inspection.group}, partition ${inspection.partition}`,
    ...formatComparison(inspection),
    ...[...sections.values()].flatMap((equal) => {
      const [copy, names] = [equal[0], equal.map(({ replica }) => replica).join(", ")]
      return copy === undefined ? [] : formatCopy(names, copy, paging)
    }),
  ]
}

/** Returns the lines that show a dissent. */
export function formatDissent(dissent: DissentInspection): ReadonlyArray<string> {
  const { group, partition, seq, timeMs, kind, commands, actors, notes } = dissent
  const subject = kind === "answers" ? "Different answers" : "Different checkpoints"
  return [
    `${subject} at position ${seq} in group ${group}, partition ${partition}, at ${timeOf(timeMs)}`,
    ...commands.flatMap((command) =>
      [
        `  ${nameOf(command)}.${command.method}(${argumentsOf(command.args)}), called by ${command.caller}`,
      ].concat(indent(indent(formatValues(command.answers)))),
    ),
    ...actors.flatMap((actor) =>
      indent([`State of ${nameOf(actor)}`].concat(indent(formatComparison(actor)))),
    ),
    ...indent(notes),
  ]
}

function formatComparison({
  summary,
  replicas,
  differences,
  differencesOmitted,
}: ActorInspection): Array<string> {
  const positions = new Set(replicas.flatMap((copy) => ("position" in copy ? copy.position : [])))
  return [
    summary,
    ...replicas.flatMap((copy) => {
      const place = positions.size > 1 && "position" in copy ? [`was read at position ${copy.position}`] : []
      const remarks = [...place, ...(copy.detail === undefined ? [] : [copy.detail])]
      return remarks.length === 0 ? [] : `${copy.replica} ${remarks.join(", and ").replace(/\.$/, "")}.`
    }),
    ...differences.flatMap(({ path, values }) => indent([path].concat(indent(formatValues(values))))),
    ...(differencesOmitted > 0 ? [`  and ${differencesOmitted} more differences`] : []),
  ]
}

function formatCopy(names: string, copy: ActorCopy, paging: Paging): ReadonlyArray<string> {
  const { status, version, fields = {}, tables = {}, timers, events, truncated } = copy
  if (status === "absent" && timers.length + events.length === 0) return []
  const facts = [status === "present" ? [] : status, version === undefined ? [] : `version ${version}`].flat()
  const timerLines = timers.map(({ name, method, args, dueMs, everyMs }) => {
    const remarks = [
      name === "" ? [] : `name ${JSON.stringify(name)}`,
      everyMs ? `every ${everyMs} ms` : [],
    ].flat()
    return [timeOf(dueMs), `${method}(${argumentsOf(args)})`, remarks.join(", ")].join("  ").trimEnd()
  })
  const eventLines = events.map(({ timeMs, data }) => `${timeOf(timeMs)}  ${textOf(data, Infinity)}`)
  return [
    "",
    `State on ${names}${facts.length > 0 ? ` (${facts.join(", ")})` : ""}`,
    ...indent(Object.entries(fields).flatMap(([name, value]) => formatField(`${name}:`, value))),
    ...indent(
      Object.entries(tables).flatMap(([name, table]) =>
        name === (paging.table ?? name) ? formatTable(name, table, paging) : [],
      ),
    ),
    ...(timers.length > 0 ? ["Timers", ...indent(timerLines)] : []),
    ...(events.length > 0 ? ["Events", ...indent(eventLines)] : []),
    ...truncated,
  ]
}

function formatTable(
  name: string,
  { size, entries, hasMore }: InspectedTable,
  { command }: Paging,
): ReadonlyArray<string> {
  const after = JSON.stringify(entries.at(-1)?.[0] ?? "")
  // A separate negative number would be taken for a flag.
  const flags = `--table ${quoteForShell(name)} --after${after.startsWith("-") ? "=" : " "}${quoteForShell(after)}`
  return [
    `${name}: Table with ${formatCountOf(size, "entry")}`,
    ...indent([
      ...entries.flatMap(([key, value]) => formatField(`${JSON.stringify(key)} =>`, value)),
      ...(hasMore ? [`Next: ${command ?? "repeat the command with"} ${flags}`] : []),
      ...(size > 0 && entries.length === 0 ? ["No entry follows."] : []),
    ]),
  ]
}

/** `inspect` escapes the line breaks in values, so those that remain are its own. */
function formatField(label: string, value: JsonForm): ReadonlyArray<string> {
  const [first, ...rest] = textOf(value, 100).split("\n")
  return [`${label} ${first}`, ...rest]
}

function formatValues(values: ReadonlyArray<ReplicaValue>): ReadonlyArray<string> {
  return values.map(({ replicas, text }) => `${replicas.join(", ")}: ${text}`)
}

function argumentsOf(args: JsonForm): string {
  return (Array.isArray(args) ? args : [args]).map((one) => textOf(one, Infinity)).join(", ")
}

function textOf(json: JsonForm, breakLength: number): string {
  const options = { depth: null, maxArrayLength: null, maxStringLength: null, breakLength }
  return inspect(shownValueOf(json), { ...options, compact: breakLength === Infinity ? true : 3 })
}

function nameOf({ type, key }: { readonly type: string; readonly key: string }): string {
  return `${type}(${JSON.stringify(key)})`
}

function timeOf(ms: number): string {
  return new Date(ms).toJSON() ?? `${ms} ms after 1970`
}

function indent(lines: ReadonlyArray<string>): Array<string> {
  return lines.map((line) => `  ${line}`)
}
