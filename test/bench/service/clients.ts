import { basename, resolve } from "node:path"
import type { Scale } from "../scale.ts"
import { count, milliseconds, ratio, type Row, type Table } from "../table.ts"
import type * as CounterCallers from "./counter-callers.ts"
import { deploy, DEPLOYED } from "./databases.ts"
import { ModuleProcess } from "./module-process.ts"
import { columnsOf, mediansOf, ratioOf, takeTurns } from "./turns.ts"

interface Load {
  readonly name: string
  readonly clients: number
  /** The calls in flight on each client, in a closed loop. */
  readonly open: number
  /** The steps that each command computes. */
  readonly steps: number
}

export const LOADS = {
  separate: { name: "128 clients, one call each", clients: 128, open: 1, steps: 0 },
  batching: { name: "One client, 4,096 calls at once", clients: 1, open: 4096, steps: 0 },
  lone: { name: "One client, one call at a time", clients: 1, open: 1, steps: 0 },
} satisfies Record<string, Load>

/** Measures calls without a web server, in turns with another checkout if one is given. */
export async function measureClients(load: Load, scale: Scale, against: string | undefined): Promise<Table> {
  const rounds = against === undefined ? 5 : 15
  const schedule =
    scale === "quick" ? { rounds: 1, forMs: 300, warmUpMs: 100 } : { rounds, forMs: 1500, warmUpMs: 8000 }
  await using stack = new AsyncDisposableStack()
  const sides = [await startSide(load, stack)]
  if (against !== undefined) sides.push(await startSide(load, stack, resolve(against)))
  const all = await takeTurns(sides, schedule)
  for (const side of sides) await side.check()
  const ratios = [
    { title: "× rate", figure: "perSecondRatio", format: ratio },
    { title: "× total", figure: "totalRatio", format: ratio },
  ]
  return {
    title: load.name,
    settings: {
      ...SETTINGS,
      rounds: `${schedule.rounds}, ${count(schedule.forMs)} ms each`,
      "checked at the end": "the counters add up to the acknowledged calls",
    },
    columns: columnsOf(against === undefined ? [] : ratios, ["clients", "replicas", "servers"]),
    rows: all.map((series) => ({
      name: series.name,
      figures: {
        ...mediansOf(series),
        perSecondRatio: ratioOf(series, all[1], "perSecond"),
        totalRatio: ratioOf(series, all[1], "totalUs"),
      },
    })),
    notes: [
      "Medians of rounds (spread). The last four columns are processor time per call, summed over processes.",
    ],
  }
}

const SETTINGS = {
  lockstep: DEPLOYED,
  clients: "in one process, each with its own connection and the default limits",
}

/** One process cannot make ten times the cheap calls that a batching client completes, so that load is missing. */
const OVERLOADS: ReadonlyArray<Load> = [
  { name: "one client, costly commands", clients: 1, open: 128, steps: 500_000 },
  { name: "128 clients, costly commands", clients: 128, open: 1, steps: 500_000 },
  { name: "128 clients, cheap commands", clients: 128, open: 1, steps: 0 },
]

/** Finds a new group's peak rate in a closed loop, and then offers it ten times that rate. */
export async function measureOverload(scale: Scale): Promise<Table> {
  const [peakMs, forMs] = scale === "quick" ? [100, 500] : [2000, 22_000]
  const rows: Array<Row> = []
  const notes = [
    "Useful calls are those that succeed in the second half of the overload. The latencies are theirs.",
  ]
  for (const load of OVERLOADS) {
    await using stack = new AsyncDisposableStack()
    const { run, callers } = await startSide(load, stack)
    let peakPerSecond = 0
    for (let round = 0; round < 3; round++)
      peakPerSecond = Math.max(peakPerSecond, (await run(peakMs)).perSecond)
    const { errors, ...figures } = await callers.call("openLoop", { forMs, perSecond: 10 * peakPerSecond })
    rows.push({
      name: load.name,
      figures: { ...figures, ...errors, peakPerSecond, usefulRatio: figures.usefulPerSecond / peakPerSecond },
    })
    const failures = Object.entries(errors).map(([name, calls]) => `${count(calls)} ${name}`)
    notes.push(`${load.name}: ${count(figures.calls)} calls, ${failures.join(", ") || "no errors"}`)
  }
  return {
    title: "Ten times the peak rate",
    settings: {
      ...SETTINGS,
      peak: `the best of three rounds of ${count(peakMs)} ms, with 128 calls in flight`,
      overload: `an open loop of ${count(forMs)} ms; a costly command computes for about a millisecond`,
    },
    columns: [
      { title: "peak/s", figure: "peakPerSecond", format: count },
      { title: "useful/s", figure: "usefulPerSecond", format: count },
      { title: "×", figure: "usefulRatio", format: ratio },
      { title: "p50", figure: "p50Ms", format: milliseconds },
      { title: "p99", figure: "p99Ms", format: milliseconds },
    ],
    rows,
    notes,
  }
}

async function startSide({ clients, open, steps }: Load, stack: AsyncDisposableStack, checkout?: string) {
  const { module, caller, replicaPids, serverPids } = stack.use(await deploy("Counter", checkout))
  const callers = stack.use(new ModuleProcess<typeof CounterCallers>("counter-callers.ts"))
  await callers.call("connect", { module, caller, clients, steps })
  let acknowledged = 0
  return {
    name: basename(checkout ?? "this checkout"),
    pids: { clients: [callers.pid], replicas: replicaPids, servers: serverPids },
    callers,
    run: async (forMs: number) => {
      const burst = await callers.call("closedLoop", { forMs, open })
      acknowledged += burst.requests
      return burst
    },
    check: async (): Promise<void> => {
      const total = await callers.call("total", undefined)
      if (total !== acknowledged)
        throw new Error(`The counters add up to ${total} after ${acknowledged} calls.`)
    },
  }
}
