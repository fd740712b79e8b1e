import { setTimeout as sleep } from "node:timers/promises"
import { formatAddress, type MessagingView } from "@lockstep/replication"
import type { Host } from "../host/running-host.ts"

const POLL_MS = 2

/** Waits until no timer is due and every message has been executed. `nowOf` returns a group's time. */
export async function waitUntilSettled(
  hosts: ReadonlyArray<Host>,
  { nowOf, timeoutMs }: { readonly nowOf: (group: string) => number; readonly timeoutMs: number },
): Promise<void> {
  for (const untilMs = performance.now() + timeoutMs; ; await sleep(POLL_MS)) {
    const views = latestViewsOf(hosts)
    const work = [...views].flatMap(([address, view]) =>
      view === undefined ? `no replica of ${address} is executing` : workOf(view, views, nowOf),
    )
    if (work.length === 0) return
    if (!(performance.now() < untilMs))
      throw new Error(
        `The groups have not settled within ${timeoutMs} ms: ${work.join("; ")}. Check for actors that send messages without end, and for stopped replicas, or pass a larger \`timeoutMs\`.`,
      )
  }
}

/** Returns the most advanced view of each partition with messaging. All are read at the same instant. */
function latestViewsOf(hosts: ReadonlyArray<Host>): ReadonlyMap<string, MessagingView | undefined> {
  const latest = new Map<string, MessagingView | undefined>()
  for (const view of hosts.flatMap(({ status }) => status.flatMap(({ messaging }) => messaging?.() ?? []))) {
    const address = formatAddress(view.outbox.address)
    const known = latest.get(address)
    const isBetter = view.committed !== undefined && view.position > (known?.position ?? -1)
    latest.set(address, isBetter ? view : known)
  }
  return latest
}

function workOf(
  { outbox, position, committed = -1 }: MessagingView,
  views: ReadonlyMap<string, MessagingView | undefined>,
  nowOf: (group: string) => number,
): ReadonlyArray<string> {
  const own = formatAddress(outbox.address)
  const work: Array<string> = []
  if (committed < position) work.push(`${own} has changes that are not committed`)
  if (outbox.inboxSize > 0) work.push(`messages wait to be executed in ${own}`)
  if ((outbox.timers.next?.dueMs ?? Infinity) <= nowOf(outbox.address.group))
    work.push(`a timer is due in ${own}`)
  for (const { to, last } of outbox.outbound.all()) {
    const received = views.get(formatAddress(to))?.outbox.inbound.cursorOf(outbox.address).number ?? 0
    if (received < last.number) work.push(`messages are on their way from ${own} to ${formatAddress(to)}`)
  }
  return work
}
