import { formatAddress, type MessagingView } from "@lockstep/replication"
import type { Host } from "../host/running-host.ts"

/** The most advanced view of each partition with messaging, by address. Undefined if no replica executes. */
export type PartitionViews = ReadonlyMap<string, MessagingView | undefined>

/** Reads all views at the same instant. */
export function latestViewsOf(hosts: ReadonlyArray<Host>): PartitionViews {
  const latest = new Map<string, MessagingView | undefined>()
  for (const view of hosts.flatMap(({ status }) => status.flatMap(({ messaging }) => messaging?.() ?? []))) {
    const address = formatAddress(view.outbox.address)
    const known = latest.get(address)
    const isBetter = view.committed !== undefined && view.position > (known?.position ?? -1)
    latest.set(address, isBetter ? view : known)
  }
  return latest
}

/** Describes the partitions whose latest changes could still be lost. */
export function uncommittedWorkOf(views: PartitionViews): ReadonlyArray<string> {
  return [...views].flatMap(([address, view]) => {
    if (view === undefined) return `no replica of ${address} is executing`
    return (view.committed ?? -1) < view.position ? `${address} has changes that are not committed` : []
  })
}

/** Describes the messages that have been sent and not executed. */
export function pendingMessagesOf(views: PartitionViews): ReadonlyArray<string> {
  const work: Array<string> = []
  for (const [own, view] of views) {
    if (view === undefined) continue
    const { outbox } = view
    if (outbox.inboxSize > 0) work.push(`messages wait to be executed in ${own}`)
    for (const { to, last } of outbox.outbound.all()) {
      const received = views.get(formatAddress(to))?.outbox.inbound.cursorOf(outbox.address).number ?? 0
      if (received < last.number) work.push(`messages are on their way from ${own} to ${formatAddress(to)}`)
    }
  }
  return work
}

/** Describes the timers and runs that are due, and the effects that are running. */
export function dueWorkOf(views: PartitionViews, nowMs: number): ReadonlyArray<string> {
  const work = new Set<string>()
  for (const [own, view] of views) {
    if (view === undefined) continue
    if ((view.outbox.timers.next?.dueMs ?? Infinity) <= nowMs) work.add(`a timer is due in ${own}`)
    for (const { type, member, state, dueMs = Infinity, effects } of view.outbox.runs.unordered()) {
      if (state !== "running" && state !== "compensating") continue
      if (effects.some(({ phase }) => phase !== "backoff"))
        work.add(`an effect of ${type}/${member} is running`)
      else if (dueMs <= nowMs) work.add(`a run of ${type}/${member} is due`)
    }
  }
  return [...work]
}
