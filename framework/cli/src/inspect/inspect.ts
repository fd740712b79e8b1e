import { type Address, type AddressFlags, resolveAddress } from "../call/address.ts"
import { findClass, withProject } from "../call/project.ts"
import { printable } from "../call/text.ts"
import { Failure } from "../failure.ts"
import { print } from "../subcommand.ts"
import { openInspector } from "./inspector.ts"
import type { DissentInspection } from "./report.ts"
import { formatActor, formatDissent } from "./terminal.ts"

interface InspectOptions extends AddressFlags {
  readonly type: string | undefined
  readonly key: string | undefined
  readonly dissents: boolean
  readonly last: number
  readonly json: boolean
}

/** Runs `lockstep inspect`. */
export async function inspect(options: InspectOptions): Promise<void> {
  const { type, key, dissents } = options
  if (dissents && type === undefined) return await showDissents(resolveAddress(options, "operator"), options)
  if (dissents || type === undefined || key === undefined)
    throw new Failure(
      "usage",
      "name either an actor, by its class and key, or --dissents.",
      "lockstep inspect Class key, or lockstep inspect --dissents",
    )
  const address = resolveAddress(options, "operator")
  const found = await withProject(address, (client) => findClass(client, type))
  await using inspector = await openInspector({ ...address.options, group: found.group })
  const actor = await inspector.actor(found.name, key)
  printLines(options.json ? [JSON.stringify(actor)] : formatActor(actor))
  if (actor.verdict === "unknown")
    throw new Failure("failed", "no replica has shown the actor.", "lockstep status")
  if (actor.verdict === "diverged")
    throw new Failure("diverged", "the actor's copies have diverged.", "lockstep inspect --dissents")
}

async function showDissents(address: Address, { last, json }: InspectOptions): Promise<void> {
  const groups = await withProject(address, async ({ api }) => api.groups.map(({ name }) => name))
  await using stack = new AsyncDisposableStack()
  const lists = await Promise.all(
    groups.map(async (group) => {
      const inspector = stack.use(await openInspector({ ...address.options, group }))
      return Object.assign({ inspector }, await inspector.dissents())
    }),
  )
  const all = lists.flatMap(({ inspector, dissents }) => dissents.map((summary) => ({ inspector, summary })))
  const dissents: Array<DissentInspection> = []
  for (const { inspector, summary } of all
    .toSorted((a, b) => b.summary.timeMs - a.summary.timeMs)
    .slice(0, last)) {
    const dissent = await inspector.dissent(summary)
    if (dissent !== undefined) dissents.push(dissent)
  }
  const unread = lists.flatMap((list) => list.unread.map((one) => Object.assign({ group: list.group }, one)))
  const omitted = Math.max(0, all.length - last)
  if (json) return printLines([JSON.stringify({ dissents, omitted, unread })])
  printLines([
    ...dissents.flatMap((dissent, index) => (index === 0 ? [] : [""]).concat(formatDissent(dissent))),
    ...(all.length === 0 ? ["No replica has shown evidence of a dissent."] : []),
    ...(omitted > 0 ? [`${omitted} older dissents are not shown. Use --last ${all.length}.`] : []),
    ...unread.map(({ group, replica, detail }) => `In group ${group}, ${replica} ${detail}.`),
  ])
}

/** The escapes are valid in a JSON string too. */
function printLines(lines: ReadonlyArray<string>): void {
  print(lines.map(printable).join("\n"))
}
