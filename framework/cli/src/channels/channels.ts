import { type ChannelState, compareChannels, type ComparedChannel } from "@lockstep/operator/readers"
import { Failure, formatCount, formatCountOf } from "@lockstep/operator/text"
import { formatAddress } from "@lockstep/replication"
import { formatTable, printable } from "../terminal.ts"
import { print } from "../subcommand.ts"
import { requireMessaging, type Target } from "./target.ts"

/** Lists the channels that start or end in the selected groups. Fails if one of them needs an operator. */
export async function listChannels(
  { selected, all, flags }: Target,
  { json }: { readonly json: boolean },
): Promise<void> {
  const names = new Set(selected.map(({ name }) => name))
  const { channels, unread } = await compareChannels(
    all,
    (from, to) => names.has(from.group) || names.has(to.group),
  )
  if (json) print(JSON.stringify(channels.map(jsonOf)))
  else {
    const rows = channels.map((channel) => {
      const { from, to, state, sent, received, behind } = jsonOf(channel)
      const lag = `behind by ${formatCountOf(behind ?? 0, "batch")}`
      const text = state === "behind" ? lag : behind ? `${state}, ${lag}` : state
      return [from, to, formatCount(sent), formatCount(received), text]
    })
    const empty =
      selected.length === 0
        ? "No class has `messaging: true`, so there are no channels."
        : "No message has left its partition yet."
    print(formatTable({ columns: ["From", "To", "Sent", "Received", "State"], rows, empty }).join("\n"))
    const notes = new Set(channels.flatMap((channel) => noteOn(channel, flags) ?? []))
    if (notes.size > 0) print(["", ...notes].join("\n"))
  }
  if (unread.length > 0)
    throw new Failure(
      "failed",
      `too few replicas of these partitions have answered, so the list may lack channels: ${unread.join(", ")}.`,
      "lockstep status",
    )
  const broken = channels.filter(({ state }) => BROKEN.has(state))
  if (broken.length > 0)
    throw new Failure(
      "failed",
      `${formatCountOf(broken.length, "channel")} cannot deliver. The senders keep the messages.`,
      'see "Channel states" in docs/operating/channels.md',
    )
}

const BROKEN: ReadonlySet<ChannelState> = new Set([
  "full",
  "not linked",
  "workflows not enabled",
  "stalled",
  "histories differ",
])

function jsonOf({ from, to, state, sender, cursor }: ComparedChannel) {
  const isComparable = sender !== undefined && cursor !== undefined && state !== "histories differ"
  return {
    from: formatAddress(from),
    to: formatAddress(to),
    state,
    sent: sender?.last.number,
    acknowledged: sender?.trimmed.number,
    received: cursor?.number,
    behind: isComparable ? Math.max(0, sender.last.number - cursor.number) : undefined,
    isStalled: sender?.isStalled,
  }
}

function noteOn(
  { from, to, state, sender, cursor, leases }: ComparedChannel,
  flags: string,
): string | undefined {
  const [source, target] = [formatAddress(from), formatAddress(to)]
  if (sender === undefined || cursor === undefined)
    return `Group ${(sender === undefined ? from : to).group} could not be read. Its replicas are down, it is not in this project, or it was restored with fewer partitions and needs lockstep apply.`
  switch (state) {
    case "paused":
      if (leases !== undefined)
        return printable(
          `Group ${to.group} is paused by ${leases.map(({ owner }) => owner).join(" and ")}. The pause expires unless that process renews it.`,
        )
      return `Group ${to.group} is paused. If no backup is running: lockstep channels resume${flags}`
    case "full":
      return `The backlog of ${target} is at its limit. Look for its dead letters, and at the channels that it sends on.`
    case "not linked":
      return `Groups ${from.group} and ${to.group} are not linked on both sides. List them under links in the manifest, and run lockstep apply.`
    case "workflows not enabled":
      return `Group ${to.group} does not accept the calls of workflows yet. Run lockstep apply.`
    case "stalled":
      return `Both ends of a stalled channel run, but do not hear each other. Check the servers' permissions with lockstep doctor.`
    case "histories differ":
      return `One end was restored, or a build was abandoned. To see what a reset would do: lockstep channels reset ${source} ${target} --dry-run${flags}`
    case "in step":
    case "behind":
    case "unknown":
      return undefined
  }
}

/** Pauses or resumes the channels that end in the selected groups, and waits until each partition has committed it. */
export async function setPaused(target: Target, { isPaused }: { readonly isPaused: boolean }): Promise<void> {
  requireMessaging(target)
  for (const group of target.selected) {
    const changed = await group.change(({ settings }) =>
      settings.isPaused === isPaused && (isPaused || settings.leases === undefined)
        ? undefined
        : { _tag: "Pause", isPaused },
    )
    const [now, already] = isPaused ? ["paused", "already paused"] : ["resumed", "not paused"]
    print(`${group.name}: ${changed.length > 0 ? now : already}`)
  }
  if (isPaused)
    print(
      `Callers are still served. Messages from other partitions wait until you run: lockstep channels resume${target.flags}`,
    )
}
