import { setTimeout as sleep } from "node:timers/promises"
import type { ActorClient, ActorOptions } from "lockstep"
import { callAll, callFor } from "./callers.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import { median, spread } from "./statistics.ts"
import { QUORUMS_VARIABLE, type Register, registerOf } from "./quorum-register.ts"
import type { Scale } from "./scale.ts"
import { count, microseconds, milliseconds, plusMinus, ratio, type Row, type Table } from "./table.ts"

const KEYS = Array.from({ length: 4000 }, (_, i) => `key-${i}`)

const PRIMARY = "synchronous primary"
const MAJORITY = "(3,2,2)"
const BLIND = "(3,2,2), r: 1"
const WRITTEN_BACK = "(3,2,2), linearizable"
const FIVE = "(3,2,2) on five"

/** A group, and its call options by row name. */
interface Entrant {
  readonly quorums: string
  readonly replicas: number
  readonly ways: Readonly<Record<string, ActorOptions>>
}

/**
 * Only the groups of one heat run together, interleaved. All at once would be 22 processes, each going cold
 * while it waits.
 */
const HEATS: ReadonlyArray<ReadonlyArray<Entrant>> = [
  [
    { quorums: "", replicas: 3, ways: { [PRIMARY]: {} } },
    {
      quorums: "3,2,2",
      replicas: 3,
      ways: { [MAJORITY]: {}, [BLIND]: { r: 1 }, [WRITTEN_BACK]: { reads: "linearizable" } },
    },
  ],
  [{ quorums: "3,2,2", replicas: 5, ways: { [FIVE]: {} } }],
  [{ quorums: "3,1,1", replicas: 3, ways: { "(3,1,1)": {} } }],
  [{ quorums: "3,1,3", replicas: 3, ways: { "(3,1,3)": {} } }],
  [{ quorums: "5,3,3", replicas: 5, ways: { "(5,3,3)": {} } }],
]

const COLUMNS: Table["columns"] = [
  { title: "write p50", figure: "writeMs", format: milliseconds },
  { title: "", figure: "writeSpread", format: plusMinus },
  { title: "writes/s", figure: "writes", format: count },
  { title: "CPU/write", figure: "busiestUs", format: microseconds },
  { title: "read p50", figure: "readMs", format: milliseconds },
  { title: "reads/s", figure: "reads", format: count },
]

/** Compares leaderless quorums (n,r,w) with a synchronous primary. */
export async function measureQuorums(scale: Scale): Promise<Table> {
  const [rounds, forMs, calls] = scale === "quick" ? [1, 200, 8000] : [3, 500, 80_000]
  const rows: Array<Row> = []
  for (const heat of HEATS) rows.push(...(await run(heat, { rounds, forMs, calls })))
  return {
    title: "Quorums (n,r,w)",
    settings: {
      rounds,
      calls: `to ${count(KEYS.length)} registers: p50 with one caller, calls per second with one caller per register`,
      "CPU/write": "on the busiest replica; this bounds writes per second if each replica has its own core",
    },
    columns: COLUMNS,
    rows,
    notes: ["Medians of rounds (spread). Every read returned the last write.", ...comparisons(rows)],
  }
}

async function run(
  heat: ReadonlyArray<Entrant>,
  { rounds, forMs, calls }: Readonly<Record<"rounds" | "forMs" | "calls", number>>,
): Promise<ReadonlyArray<Row>> {
  await using stack = new AsyncDisposableStack()
  const subjects: Array<Subject> = []
  for (const { quorums, replicas, ways } of heat) {
    const env = { [QUORUMS_VARIABLE]: quorums }
    const group = stack.use(
      await BenchGroup.start({ module: "quorum-register.ts", checkpointEveryBatches: 1000, replicas, env }),
    )
    if (quorums === "") await group.primary()
    const [client, actorClass] = [await group.connect(), registerOf(quorums)]
    for (const [name, options] of Object.entries(ways))
      subjects.push(
        new Subject(
          name,
          group,
          KEYS.map((key) => client.actor(actorClass, key, options)),
        ),
      )
  }
  const measured = subjects.map(() => Array<Figures>())
  for (const subject of subjects) await subject.measure(2 * forMs, 3 * calls) // JIT warm-up
  for (let round = 0; round < rounds; round++)
    for (const [i, subject] of subjects.entries()) measured[i]?.push(await subject.measure(forMs, calls))
  return subjects.map(({ name }, i) => rowOf(name, measured[i] ?? []))
}

type Figures = Readonly<Record<"writeMs" | "writes" | "busiestUs" | "readMs" | "reads", number>>

/** The registers of one group, with one set of call options. */
class Subject {
  readonly name: string
  readonly #group: BenchGroup
  readonly #registers: ReadonlyArray<ActorClient<Register>>
  readonly #written: Array<number> = []
  #writes = 0

  constructor(name: string, group: BenchGroup, registers: ReadonlyArray<ActorClient<Register>>) {
    this.name = name
    this.#group = group
    this.#registers = registers
  }

  async measure(forMs: number, calls: number): Promise<Figures> {
    const { p50Ms: writeMs } = await callFor({ forMs, open: 1 }, (i) => this.#write(i % KEYS.length))
    const before = this.#cpuMs()
    const writes = await this.#perSecond(calls, (key) => this.#write(key))
    await sleep(200) // includes the work of owners outside the write quorum
    const busiestMs = Math.max(...this.#cpuMs().map((ms, i) => ms - (before[i] ?? 0)))
    const { p50Ms: readMs } = await callFor({ forMs, open: 1 }, (i) => this.#read(i % KEYS.length))
    const reads = await this.#perSecond(calls / 2, (key) => this.#read(key))
    return { writeMs, writes, busiestUs: (1000 * busiestMs) / calls, readMs, reads }
  }

  async #perSecond(calls: number, call: (key: number) => Promise<void>): Promise<number> {
    const ms = await callAll({ calls: KEYS.length, open: KEYS.length }, async (key) => {
      for (let made = 0; made < calls; made += KEYS.length) await call(key)
    })
    return (1000 * calls) / ms
  }

  async #write(key: number): Promise<void> {
    await this.#registers[key]?.write((this.#written[key] = ++this.#writes))
  }

  async #read(key: number): Promise<void> {
    const value = await this.#registers[key]?.read()
    if (value !== this.#written[key])
      throw new Error(`${this.name}: ${KEYS[key]} is ${value}, not ${this.#written[key]}`)
  }

  #cpuMs(): ReadonlyArray<number> {
    return this.#group.names.map((name) => cpuMs(this.#group.replica(name).pid) ?? Number.NaN)
  }
}

function rowOf(name: string, rounds: ReadonlyArray<Figures>): Row {
  const all = (figure: keyof Figures): ReadonlyArray<number> => rounds.map((round) => round[figure])
  const names = ["writeMs", "writes", "busiestUs", "readMs", "reads"] as const
  const medians = Object.fromEntries(names.map((figure) => [figure, median(all(figure))]))
  return { name, figures: { ...medians, writeSpread: spread(all("writeMs")) } }
}

function comparisons(rows: ReadonlyArray<Row>): ReadonlyArray<string> {
  const of = (row: string, figure: string): number =>
    rows.find(({ name }) => name === row)?.figures[figure] ?? Number.NaN
  const compared = (a: string, b: string, ...figures: ReadonlyArray<string>): string => {
    const columns = COLUMNS.filter(({ figure }) => figures.includes(figure))
    return `${a} / ${b}: ${columns.map(({ title, figure }) => `${title} ${ratio(of(a, figure) / of(b, figure))} ×`).join(", ")}`
  }
  return [
    compared(MAJORITY, PRIMARY, "writeMs", "writes"),
    compared(BLIND, PRIMARY, "writeMs", "writes"),
    compared(WRITTEN_BACK, MAJORITY, "readMs", "reads"),
    compared(FIVE, MAJORITY, "writes", "busiestUs"),
  ]
}
