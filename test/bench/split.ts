import { setTimeout as sleep } from "node:timers/promises"
import { GroupName } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { planSplit } from "@lockstep/operator"
import { createGroup, splitGroup } from "lockstep/admin"
import { ProcessGroup } from "../groups/processes.ts"
import { callAll } from "./callers.ts"
import type { Scale } from "./scale.ts"
import { Guest, Member } from "./split-actors.ts"
import { count, milliseconds, type Row, type Table } from "./table.ts"

interface Case {
  readonly mode: keyof typeof MODES
  readonly actors: number
  readonly timers?: number
  /** Only the state machine's class has runs and events. Each event comes from a log entry of its own. */
  readonly runs?: number
  readonly events?: number
}

const MODES = {
  "state machine": { group: "voted", actorClass: Member },
  primary: { group: "led", actorClass: Guest },
}
const CASES: Readonly<Record<Scale, ReadonlyArray<Case>>> = {
  quick: [{ mode: "state machine", actors: 2000, timers: 200, runs: 20, events: 20 }],
  full: [
    { mode: "state machine", actors: 100_000 },
    { mode: "state machine", actors: 1_000_000 },
    { mode: "state machine", actors: 100_000, timers: 100_000 },
    { mode: "state machine", actors: 100_000, runs: 50_000 },
    { mode: "state machine", actors: 100_000, events: 20_000 },
    { mode: "primary", actors: 100_000 },
    { mode: "primary", actors: 1_000_000 },
  ],
}
const [PARTITIONS, CALLERS, CALLER_PAUSE_MS, OPEN] = [4, 16, 20, 4096]

/** Splits one partition into four, while callers run. */
export async function measureSplit(scale: Scale): Promise<Table> {
  const rows: Array<Row> = []
  for (const one of CASES[scale]) rows.push(await measure(one, scale === "quick" ? 200 : 3000))
  return {
    title: "Splitting a partition",
    settings: {
      group: `1 partition into ${PARTITIONS}, on 3 replica processes with data directories`,
      actors: "about 300 bytes each",
      callers: `${CALLERS}, which pause for ${CALLER_PAUSE_MS} ms after each call, and check each result`,
    },
    columns: [
      { title: "split took", figure: "splitMs", format: milliseconds },
      { title: "calls", figure: "calls", format: count },
      { title: "failed", figure: "failed", format: count },
      { title: "longest call", figure: "longestMs", format: milliseconds },
      { title: "before", figure: "longestBeforeMs", format: milliseconds },
      { title: "estimate", figure: "estimateMs", format: milliseconds },
    ],
    rows,
  }
}

async function measure({ mode, ...sizes }: Case, quietMs: number): Promise<Row> {
  const { actors, timers = 0, runs = 0, events = 0 } = sizes
  const { group: name, actorClass } = MODES[mode]
  await using group = await startGroup(name)
  await using client = await group.connect({ group: name })
  await callAll({ calls: actors, open: OPEN }, (i) =>
    client
      .actor(actorClass, `k${i}`)
      .join(i, i < timers)
      .catch((error) => client.retry(error)),
  )
  await callAll({ calls: runs, open: OPEN }, (i) => client.actor(Member, `k${i}`).renew())
  await callAll({ calls: events, open: 1 }, (i) => client.actor(Member, `k${i}`).announce())
  await using operator = await openConnection({ servers: group.servers, name: "bench" })
  const wanted = { partitions: PARTITIONS, acceptPause: true }
  const { pauseMs: estimateMs } = await planSplit(operator, GroupName(name), wanted)
  const visits = new Map<number, number>()
  let next = 0
  const visit = async (): Promise<boolean> => {
    const index = (next++ * 7919) % actors
    visits.set(index, (visits.get(index) ?? 0) + 1)
    return (await client.actor(actorClass, `k${index}`).visit()) === visits.get(index)
  }
  await sleep(quietMs)
  const before = await callDuring(sleep(quietMs), visit)
  const startMs = performance.now()
  const onProgress = (text: string): void =>
    void process.stderr.write(`${milliseconds(performance.now() - startMs).padStart(10)}  ${text}\n`)
  const splitting = splitGroup({ ...wanted, servers: group.servers, group: name, onProgress }).then(
    () => performance.now() - startMs,
  )
  const during = await callDuring(
    splitting.then(() => sleep(quietMs)),
    visit,
  )
  return {
    name: [mode, ...Object.entries(sizes).map(([kind, size]) => `${count(size)} ${kind}`)].join(", "),
    figures: { ...during, splitMs: await splitting, longestBeforeMs: before.longestMs, estimateMs },
  }
}

/** A call has failed if it rejects, or returns false. */
async function callDuring(
  work: Promise<unknown>,
  call: () => Promise<boolean>,
): Promise<Record<"calls" | "failed" | "longestMs", number>> {
  const [over, found] = [new AbortController(), { calls: 0, failed: 0, longestMs: 0 }]
  const callers = Array.from({ length: CALLERS }, async () => {
    for (; !over.signal.aborted; found.calls++, await sleep(CALLER_PAUSE_MS)) {
      const calledMs = performance.now()
      if (!(await call().catch(() => false))) found.failed++
      found.longestMs = Math.max(found.longestMs, performance.now() - calledMs)
    }
  })
  await Promise.all([work.finally(() => over.abort()), ...callers])
  return found
}

function startGroup(group: string): Promise<ProcessGroup> {
  return ProcessGroup.start({
    module: new URL("split-actors.ts", import.meta.url),
    disks: true,
    settings: { groups: group },
    create: (servers) =>
      createGroup({
        servers,
        group,
        replicas: ["r0", "r1", "r2"],
        log: { copies: 1, maxBytes: 2 * 1024 ** 3, maxEntryBytes: 1024 ** 2 },
        accept: ["single-copy-log", "sync-interval"],
      }),
  })
}
