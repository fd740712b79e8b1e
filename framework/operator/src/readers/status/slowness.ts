import { describeSlowPart, type SlowPart } from "@lockstep/runtime"
import type { GroupStatusSnapshot } from "./survey.ts"

/**
 * Returns the servers that a majority of a log's voters find slow, so that no single faulty replica decides. A voter
 * that is starved itself has no say: it runs only while the server on its machine does.
 */
export function agreedSlowServersOf(
  voters: ReadonlyArray<string>,
  findings: ReadonlyMap<string, ReadonlyArray<SlowPart>>,
): ReadonlyMap<string, SlowPart> {
  const witnesses = voters
    .map((voter) => findings.get(voter) ?? [])
    .filter((parts) => !parts.some(({ server, part }) => server === undefined && part === "process"))
  const named = new Set(witnesses.flat().flatMap(({ server }) => server ?? []))
  const agreed = new Map<string, SlowPart>()
  for (const server of named) {
    const votes = witnesses.flatMap((parts) => parts.find((one) => one.server === server) ?? [])
    const median = votes.toSorted((a, b) => a.latencyMs - b.latencyMs)[votes.length >> 1]
    if (median !== undefined && 2 * votes.length > witnesses.length) agreed.set(server, median)
  }
  return agreed
}

/** Describes the slow parts of the replicas' and the servers' machines. `hostOf` adds the machine's address. */
export function slownessNoticesOf(
  { replicas, rosters, logs }: Pick<GroupStatusSnapshot, "replicas" | "rosters" | "logs">,
  hostOf: (kind: "server" | "replica", name: string) => string | undefined = () => undefined,
): ReadonlyArray<{ readonly found: string; readonly remedy: string }> {
  const findings = new Map(replicas.map(({ replica, slow }) => [replica, slow]))
  // A slow leader may keep the rosters from being read.
  const juries = rosters.length > 0 ? rosters.map(({ voters }) => voters) : [[...findings.keys()]]
  const agreed = juries.flatMap((voters) => Array.from(agreedSlowServersOf(voters, findings)))
  const own = [...findings].flatMap(([name, parts]) =>
    parts.flatMap((slow) => (slow.server === undefined ? [[name, slow] as const] : [])),
  )
  return [...new Map(agreed), ...own].map(([name, slow]) => {
    const host = hostOf(slow.server === undefined ? "replica" : "server", name)
    const found = describeSlowPart(host === undefined ? name : `${name} on ${host}`, slow)
    const leads = logs.some(({ copies }) => copies.some((one) => one.isLeader && one.server === slow.server))
    return leads
      ? {
          found: `${found}. It leads a log, which slows every call`,
          remedy: `if that lasts, look in the truncation service's output for why it does not move the leader, or stop the server ${PAGE}`,
        }
      : { found, remedy: `repair or replace the machine ${PAGE}` }
  })
}

const PAGE = "(docs/operating/troubleshooting.md#a-slow-machine)"
