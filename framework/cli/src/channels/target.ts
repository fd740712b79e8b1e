import { type Connection, listGroups, openConnection, UnknownGroup } from "@lockstep/nats"
import { MessagingRefused, MessagingUnconfirmed } from "@lockstep/operator"
import { GroupOutboxes, checkUnblocked } from "@lockstep/operator/readers"
import { Failure, flagsOf } from "@lockstep/operator/text"
import { type Address, announceTarget, DEFAULT_MANIFEST, resolveAddress } from "../deployment/address.ts"
import { selectGroups } from "../deployment/group-selection.ts"
import { MISSING_GROUP_ADVICE } from "../deployment/missing-group.ts"

/** The flags that say which project a command is about. */
export interface TargetOptions {
  readonly manifest: string | undefined
  readonly servers: string | undefined
  readonly group: string | undefined
  readonly timeoutMs: number
  /** Whether the command changes data, and therefore says which project it has chosen. */
  readonly isChange?: boolean
}

/** The groups of a deployment that use messaging. */
export interface Target {
  readonly address: Address
  /** The groups that `--group` selects, or all. */
  readonly selected: ReadonlyArray<GroupOutboxes>
  /** Also includes the groups that are not selected, which the other end of a channel may be in. */
  readonly all: ReadonlyArray<GroupOutboxes>
  /** Whether the manifest sets the limits, so that `lockstep apply` would undo a change. */
  readonly hasManagedLimits: (group: string) => boolean
  /** The flags that a suggested command needs to reach the same deployment, with a leading space. */
  readonly flags: string
}

/**
 * Connects, and runs a command on the groups whose replicas answer. If a selected group does not answer, it fails
 * afterwards, so that an operator can see and repair the others meanwhile.
 */
export async function withTarget(
  options: TargetOptions,
  run: (target: Target) => Promise<void>,
): Promise<void> {
  const role = options.isChange === true ? "writer" : "operator"
  const address = resolveAddress({ manifest: options.manifest, servers: options.servers }, role)
  if (options.isChange === true) announceTarget(address)
  const { connection: opened, names, managed } = await connectTo(address)
  await using connection = opened
  const isSelected = (name: string): boolean => (options.group ?? name) === name
  if (!names.some(isSelected) && options.group !== undefined)
    throw new Failure(
      "usage",
      `there is no group ${JSON.stringify(options.group)}.`,
      `use one of these groups: ${names.join(", ")}`,
    )
  await checkUnblocked(connection, "inspection", { groups: names.filter(isSelected) })
  const flags = suggestedFlagsOf(options, address)
  const silent: Array<MessagingUnconfirmed | UnknownGroup> = []
  const groups = await Promise.all(
    names.map((name) =>
      GroupOutboxes.open(connection, name, options.timeoutMs).catch((cause: unknown) => {
        if (!(cause instanceof MessagingUnconfirmed || cause instanceof UnknownGroup)) throw cause
        if (isSelected(name)) silent.push(cause)
        return undefined
      }),
    ),
  )
  const all = groups.filter((group) => group !== undefined)
  const selected = all.filter(({ name }) => isSelected(name))
  try {
    if (selected.length > 0 || silent.length === 0)
      await run({ address, selected, all, flags, hasManagedLimits: (name) => managed.includes(name) })
  } catch (cause) {
    if (cause instanceof MessagingRefused) throw new Failure("refused", cause.message, "lockstep status")
    if (!(cause instanceof MessagingUnconfirmed)) throw cause
    if (!cause.isAppended) throw new Failure("failed", `${cause.problem}.`, SILENCE_ADVICE)
    throw new Failure("unfinished", `${cause.problem}. The change may still take effect.`, SILENCE_ADVICE)
  }
  if (silent.length === 0) return
  const problems = silent.map((one) =>
    one instanceof UnknownGroup ? `group ${one.group} does not exist` : one.problem,
  )
  const isMissing = silent.some((one) => one instanceof UnknownGroup)
  throw new Failure("failed", `${problems.join("; ")}.`, isMissing ? MISSING_GROUP_ADVICE : SILENCE_ADVICE)
}

const SILENCE_ADVICE = "start the replicas (lockstep status), then run the same command again"

async function connectTo({ options, manifest }: Address): Promise<{
  readonly connection: Connection
  readonly names: ReadonlyArray<string>
  readonly managed: ReadonlyArray<string>
}> {
  const name = "lockstep-channels"
  if (manifest === undefined) {
    const connection = await openConnection({ ...options, name })
    return { connection, names: await listGroups(connection), managed: [] }
  }
  const groups = await selectGroups(manifest, undefined)
  const names = groups.map(({ group }) => group)
  const managed = groups.filter(({ messaging }) => messaging !== undefined).map(({ group }) => group)
  return {
    connection: await openConnection({ ...options, name }),
    names,
    managed,
  }
}

/** Repeats even a `--manifest` that names the default, because a running `lockstep dev` would win without it. */
function suggestedFlagsOf({ manifest, servers }: TargetOptions, { dev }: Address): string {
  if (manifest === DEFAULT_MANIFEST) return ` --manifest ${manifest}`
  return flagsOf({ manifest: manifest ?? DEFAULT_MANIFEST, servers: servers ?? dev?.servers })
}

/** Throws a `Failure` unless a selected group uses messaging. */
export function requireMessaging({ selected }: Target): void {
  if (selected.length === 0)
    throw new Failure(
      "refused",
      "no selected group hosts a class with `messaging: true`. Nothing was changed.",
      "lockstep status",
    )
}
