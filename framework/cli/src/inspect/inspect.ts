import {
  type ActorInspection,
  type DissentInspection,
  type Inspector,
  openInspector,
  parseTableKey,
} from "@lockstep/operator/readers"
import { Failure, quoteForShell } from "@lockstep/operator/text"
import { type Address, type AddressFlags, resolveAddress } from "../deployment/address.ts"
import { findClass, withProject } from "../deployment/running-project.ts"
import { printable } from "../terminal.ts"
import { print } from "../subcommand.ts"
import { formatActor, formatDissent } from "./terminal.ts"

interface InspectOptions extends AddressFlags {
  readonly type: string | undefined
  readonly key: string | undefined
  readonly table: string | undefined
  readonly after: string | undefined
  readonly dissents: boolean
  readonly last: number
  readonly json: boolean
}

/** Runs `lockstep inspect`. */
export async function inspect(options: InspectOptions): Promise<void> {
  const { type, key, table, after, dissents } = options
  if (dissents && type === undefined) return await showDissents(resolveAddress(options, "operator"), options)
  if (dissents || type === undefined || key === undefined)
    throw new Failure(
      "usage",
      "name either an actor, by its class and key, or --dissents.",
      "lockstep inspect Class key, or lockstep inspect --dissents",
    )
  if (after !== undefined && table === undefined)
    throw new Failure("usage", "--after needs the name of a table.", "add --table FIELD")
  const cursor =
    table === undefined
      ? undefined
      : { name: table, after: after === undefined ? undefined : parseTableKey(after) }
  const actor = await inspectActor(resolveAddress(options, "operator"), { type, key, cursor })
  const command = commandOf({ ...options, type, key })
  const present = actor.replicas.flatMap((copy) => ("fields" in copy ? copy : []))
  if (
    table !== undefined &&
    present.length > 0 &&
    !present.some(({ tables = {} }) => Object.hasOwn(tables, table))
  )
    throw new Failure(
      "usage",
      `the actor has no table ${JSON.stringify(table)}.`,
      command ?? "leave out --table",
    )
  printLines(options.json ? [JSON.stringify(actor)] : formatActor(actor, { command, table }))
  if (actor.verdict === "unknown")
    throw new Failure("failed", "no replica has shown the actor.", "lockstep status")
  if (actor.verdict === "diverged")
    throw new Failure("diverged", "the actor's copies have diverged.", "lockstep inspect --dissents")
}

/** Returns the command that shows the actor again, unless its key would not survive printing and parsing. */
function commandOf(
  options: AddressFlags & { readonly type: string; readonly key: string },
): string | undefined {
  const { type, key, manifest, servers, group, keyFile, caFile } = options
  const flags = Object.entries({ manifest, servers, group, "key-file": keyFile, "ca-file": caFile })
  const words = [
    type,
    key,
    ...flags.flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, value])),
  ]
  return key.startsWith("-") || printable(key) !== key
    ? undefined
    : `lockstep inspect ${words.map(quoteForShell).join(" ")}`
}

/**
 * Reads an actor in the group of its class. A description of the classes needs a quorum, which a broken group
 * lacks, so the groups without one are asked for the class by its full name.
 */
function inspectActor(
  address: Address,
  {
    type,
    key,
    cursor,
  }: { readonly type: string; readonly key: string; readonly cursor: Parameters<Inspector["actor"]>[2] },
): Promise<ActorInspection> {
  const read = async ({
    group,
    name,
  }: {
    readonly group: string
    readonly name: string
  }): Promise<ActorInspection> => {
    await using inspector = await openInspector({ ...address.options, group })
    return await inspector.actor(name, key, cursor)
  }
  return withProject(address, async (client) => {
    const { classes, groups } = client.api
    const isListed = classes.some(({ name }) => name === type || name.endsWith(`/${type}`))
    const undescribed = isListed ? [] : groups.filter(({ problem }) => problem !== undefined)
    const tried = await Promise.all(undescribed.map(({ name: group }) => read({ group, name: type })))
    const shown = tried.find(({ verdict }) => verdict !== "unknown" || groups.length === 1)
    return shown ?? (await read(await findClass(client, type)))
  })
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
