import { Audit } from "./audit.ts"
import { BASELINE_STREAM, startBaseline } from "./baseline.ts"
import { type Burst, callAll, callFor } from "./callers.ts"
import { type Chart, LOCKSTEP, PLAIN } from "./chart.ts"
import type { Contender } from "./contender.ts"
import { meter } from "./cpu.ts"
import { startDeployedCounter } from "./deployed-group.ts"
import { leadFromFirst } from "./log-servers.ts"
import { KEYS } from "./matrix.ts"
import type { Scale } from "./scale.ts"
import { median, spread } from "./statistics.ts"
import { count, microseconds, milliseconds, plusMinus, ratio, type Row, type Table } from "./table.ts"

const OPEN_CALLS = [1, 64, 1000, 4096]

/** One burst, and the processor time per call of the caller, of one replica, and of all three servers. */
type Sample = Burst & Readonly<Record<"callerUs" | "replicaUs" | "serversUs", number>>

/** One load: a sample per round for each contender. */
interface Cell {
  readonly open: number
  readonly plain: Array<Sample>
  readonly lockstep: Array<Sample>
}

/** Compares the group that `lockstep apply` makes with plain code on the same servers, in interleaved rounds. */
export async function measureDeployed(scale: Scale): Promise<Table> {
  const [rounds, forMs, warmUpCalls] = scale === "quick" ? [2, 100, 0] : [7, 800, 6000]
  await using group = await startDeployedCounter()
  await using baseline = await startBaseline(group.urls, 3, group.login)
  await leadFromFirst({ ...group.login, servers: [...group.urls] }, BASELINE_STREAM)
  const runners = [
    { side: "plain", ...runnerOf(baseline, group.serverPids) },
    { side: "lockstep", ...runnerOf(group, group.serverPids) },
  ] as const
  for (const { audit } of runners)
    await callAll({ calls: warmUpCalls, open: 1 }, (i) => audit.add(i % KEYS.length))
  const cells = OPEN_CALLS.map((open): Cell => ({ open, plain: [], lockstep: [] }))
  // Round 0 is another warm-up, and is discarded.
  for (let round = 0; round <= rounds; round++)
    for (const cell of cells)
      for (const { side, run } of round % 2 === 0 ? runners : runners.toReversed()) {
        const sample = await run({ forMs, open: cell.open })
        if (round > 0) cell[side].push(sample)
      }
  for (const { side, audit } of runners) await audit.check(side)
  return {
    title: "A deployed group",
    settings: {
      lockstep: "lockstep keys, render systemd and apply; state machine, f = 1, signed, checkpoints on disk",
      "plain code":
        "one publish, three consumers, two equal replies; no signatures, digests or deduplication",
      servers: "the same three for both, on this machine: TLS, three copies, sync_interval always",
      "warm-up": `${count(warmUpCalls)} sequential calls each`,
      rounds: `${rounds} per load, interleaved, ${count(forMs)} ms each, over ${count(KEYS.length)} keys`,
      "checked at the end": "every counter equals its acknowledged calls",
    },
    columns: COLUMNS,
    rows: cells.flatMap(rowsOf),
    notes: [
      "Medians of rounds (spread). × is lockstep / plain code: the median of the per-round ratios.",
      "The last three columns are processor time per call: of the caller, of one replica, and of all three servers.",
    ],
    charts: chartsOf(cells),
  }
}

function runnerOf(
  contender: Contender & { readonly replicaPids: ReadonlyArray<number> },
  serverPids: ReadonlyArray<number>,
) {
  const audit = new Audit(KEYS.map((key) => contender.counter(key)))
  const run = async (load: Parameters<typeof callFor>[0]): Promise<Sample> => {
    const [caller, replicas, servers] = [
      meter([process.pid]),
      meter(contender.replicaPids),
      meter(serverPids),
    ]
    let calls = 0
    const burst = await callFor(load, () => audit.add(calls++ % KEYS.length))
    return {
      ...burst,
      callerUs: caller() / calls,
      replicaUs: replicas() / calls / contender.replicaPids.length,
      serversUs: servers() / calls,
    }
  }
  return { audit, run }
}

const COLUMNS: Table["columns"] = [
  { title: "calls/s", figure: "perSecond", format: count },
  { title: "", figure: "perSecondSpread", format: plusMinus },
  { title: "×", figure: "perSecondRatio", format: ratio },
  { title: "p50", figure: "p50Ms", format: milliseconds },
  { title: "×", figure: "p50Ratio", format: ratio },
  { title: "p99", figure: "p99Ms", format: milliseconds },
  { title: "×", figure: "p99Ratio", format: ratio },
  { title: "caller", figure: "callerUs", format: microseconds },
  { title: "replica", figure: "replicaUs", format: microseconds },
  { title: "servers", figure: "serversUs", format: microseconds },
]

function rowsOf({ open, plain, lockstep }: Cell): ReadonlyArray<Row> {
  const ratioOf = (figure: keyof Sample): number =>
    median(lockstep.map((sample, round) => sample[figure] / (plain[round]?.[figure] ?? Number.NaN)))
  const ratios = {
    perSecondRatio: ratioOf("perSecond"),
    p50Ratio: ratioOf("p50Ms"),
    p99Ratio: ratioOf("p99Ms"),
  }
  return [
    { name: `${count(open)} open: ${PLAIN}`, figures: figuresOf(plain) },
    { name: `${count(open)} open: ${LOCKSTEP}`, figures: { ...figuresOf(lockstep), ...ratios } },
  ]
}

function figuresOf(samples: ReadonlyArray<Sample>): Row["figures"] {
  const names = ["perSecond", "p50Ms", "p99Ms", "callerUs", "replicaUs", "serversUs"] as const
  return {
    ...Object.fromEntries(names.map((name) => [name, median(samples.map((sample) => sample[name]))])),
    perSecondSpread: spread(samples.map(({ perSecond }) => perSecond)),
  }
}

function chartsOf(cells: ReadonlyArray<Cell>): ReadonlyArray<Chart> {
  const groupOf = ({ open, plain, lockstep }: Cell, figure: keyof Sample) => ({
    name: `${count(open)} open`,
    bars: Object.entries({ [PLAIN]: plain, [LOCKSTEP]: lockstep }).map(([name, samples]) => {
      const values = samples.map((sample) => sample[figure])
      return { name, value: median(values), spread: spread(values) }
    }),
  })
  return [
    {
      title: "Throughput of a deployed group",
      unit: "calls per second",
      better: "more",
      scale: "linear",
      groups: cells.slice(1).map((cell) => groupOf(cell, "perSecond")),
    },
    {
      title: "Latency of a deployed group, p50",
      unit: "milliseconds",
      better: "less",
      scale: "linear",
      groups: cells.slice(0, 2).map((cell) => groupOf(cell, "p50Ms")),
    },
  ]
}
