import { setTimeout as sleep } from "node:timers/promises"
import { createGroup, placeGroup } from "lockstep/admin"
import { ProcessGroup } from "../groups/processes.ts"
import { callAll, callFor } from "./callers.ts"
import { actors, Computing, mode, scramble } from "./computing-counter.ts"
import { cpuMs, limitCpu, meter } from "./cpu.ts"
import type { Scale } from "./scale.ts"
import { count, microseconds, milliseconds, ratio, type Row, type Table } from "./table.ts"

const SIZES = {
  quick: { pools: [3, 6], keys: 400, forMs: 1000 },
  full: { pools: [3, 6, 12], keys: 10_000, forMs: 30_000 },
}
const [PARTITIONS, VOTERS, CORE_SHARE, COMMAND_US] = [4, 3, 0.1, 100]
/** The calls in flight, in every pool. */
const OPEN = 2048
const MOVE_CALLERS = 16

/** Grows one running group, in which each replica stands for a machine with a tenth of a core. */
export async function measureScaleOut(scale: Scale): Promise<Table> {
  const { pools, keys, forMs } = SIZES[scale]
  const table = { title: "Scaling out", columns: COLUMNS, settings: settingsOf(keys) }
  if (cpuMs(process.pid) === undefined)
    return { ...table, rows: [], notes: ["Skipped: the limit needs /proc."] }
  await using group = await startGroup()
  await using client = await group.connect()
  const rounds = roundsFor(COMMAND_US)
  const call = (index: number): Promise<number> => client.actor(Computing, `k${index % keys}`).compute(rounds)
  const rows: Array<Row> = []
  for (const size of pools) {
    const move = size > VOTERS ? await grow(group, size, call) : {}
    await callAll({ calls: 3 * keys, open: OPEN }, call) // creates the actors, and warms the compilers
    const pids = group.replicas.map(({ pid }) => pid)
    const held = await Promise.all(
      group.replicas.map(async (one) => (await one.status()).reduce((sum, each) => sum + each.actors, 0)),
    )
    using _ = limitCpu(pids, CORE_SHARE)
    const [meters, startMs] = [pids.map((pid) => meter([pid])), performance.now()]
    const { perSecond } = await callFor({ forMs, open: OPEN }, call)
    const cores = Math.max(...meters.map((read) => read())) / 1000 / (performance.now() - startMs)
    const gain = perSecond / (rows[0]?.figures["perSecond"] ?? perSecond)
    const figures = {
      perSecond,
      gain,
      cores,
      busiestUs: (1e6 * cores) / perSecond,
      share: Math.max(...held) / keys,
    }
    rows.push({ name: `${size} replicas`, figures: { ...figures, ...move } })
  }
  return { ...table, rows }
}

const COLUMNS = [
  { title: "calls/s", figure: "perSecond", format: count },
  { title: "× 3 replicas", figure: "gain", format: ratio },
  { title: "busiest: cores", figure: "cores", format: ratio },
  { title: "per call", figure: "busiestUs", format: microseconds },
  { title: "fullest: actors", figure: "share", format: ratio },
  { title: "moves took", figure: "moveMs", format: milliseconds },
  { title: "longest call then", figure: "longestMs", format: milliseconds },
]

function settingsOf(keys: number): Table["settings"] {
  return {
    group: `${PARTITIONS} partitions of ${VOTERS} voters, ${count(keys)} actors`,
    "each replica": `${CORE_SHARE} cores, also during the moves`,
    command: `computes for ${COMMAND_US} µs`,
    callers: `${count(OPEN)}; during the moves ${MOVE_CALLERS}, which pause for 100 ms after each call`,
  }
}

function startGroup(): Promise<ProcessGroup> {
  return ProcessGroup.start({
    module: new URL("computing-counter.ts", import.meta.url),
    disks: true,
    settings: { standby: "true" },
    create: (servers) =>
      createGroup({
        servers,
        actors,
        replicas: namesOf(VOTERS),
        voters: VOTERS,
        partitions: PARTITIONS,
        log: { copies: 1, maxBytes: 1024 ** 3, maxEntryBytes: 1024 ** 2 },
        accept: ["single-copy-log", "sync-interval"],
      }),
  })
}

/** Adds replicas, and moves partitions onto them while callers run. */
async function grow(
  group: ProcessGroup,
  size: number,
  call: (index: number) => Promise<unknown>,
): Promise<Row["figures"]> {
  const replicas = namesOf(size)
  await Promise.all(
    replicas.slice(group.replicas.length).map(async (name) => (await group.add(name)).start()),
  )
  using _ = limitCpu(
    group.replicas.map(({ pid }) => pid),
    CORE_SHARE,
  )
  const [moved, startMs] = [new AbortController(), performance.now()]
  let [made, longestMs] = [0, 0]
  const callers = Array.from({ length: MOVE_CALLERS }, async () => {
    for (; !moved.signal.aborted; await sleep(100)) {
      const calledMs = performance.now()
      await call(made++)
      longestMs = Math.max(longestMs, performance.now() - calledMs)
    }
  })
  const placing = placeGroup({
    servers: group.servers,
    mode,
    replicas,
    voters: VOTERS,
    onProgress: (text) => process.stderr.write(`${text}\n`),
  })
  await Promise.all([placing.finally(() => moved.abort()), ...callers])
  return { moveMs: performance.now() - startMs, longestMs }
}

function namesOf(size: number): ReadonlyArray<string> {
  return Array.from({ length: size }, (_, index) => `r${index}`)
}

function roundsFor(durationUs: number): number {
  const [rounds, counter] = [100, { value: 1 }]
  const tookMs = Array.from({ length: 500 }, () => {
    const startMs = performance.now()
    counter.value = scramble(counter.value, rounds)
    return performance.now() - startMs
  })
  return Math.round((rounds * durationUs) / 1000 / Math.min(...tookMs))
}
