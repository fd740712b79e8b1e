import { rejects, strictEqual } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import type { ActorClient } from "lockstep"
import { cpuMs, writtenBytes } from "./cpu.ts"
import { processMemory, storeSize } from "./disk.ts"
import { BenchGroup } from "./group.ts"
import type { Scale } from "./scale.ts"
import { MODE_VARIABLE, type Statement, statementOf } from "./statement.ts"
import { median } from "./statistics.ts"
import { bytes, count, milliseconds, ratio, type Row, type Table } from "./table.ts"

const MODES = ["stateMachine", "primaryBackup"] as const
const SMALL = 1000
const FILLED_AT_ONCE = 10_000
/** Lets the slowest replica finish a call or a checkpoint. */
const SETTLE_MS = 30
const HEAP_MB = 256

interface Operation {
  readonly name: string
  readonly checkpointEveryBatches: number
  readonly times: number
  readonly run: (account: Account) => Promise<void>
}

const OPERATIONS: ReadonlyArray<Operation> = [
  { name: "append", checkpointEveryBatches: 1000, times: 100, run: (account) => account.append(1) },
  {
    name: "refusal",
    checkpointEveryBatches: 1000,
    times: 100,
    run: ({ client }) => rejects(client.refuse(), /Overdrawn/),
  },
  { name: "page of 50", checkpointEveryBatches: 1000, times: 100, run: (account) => account.readPage() },
  { name: "overwrite", checkpointEveryBatches: 1000, times: 100, run: (account) => account.overwrite() },
  {
    name: "checkpoint",
    checkpointEveryBatches: 1,
    times: 10,
    run: (account) => account.append(10).then(() => sleep(SETTLE_MS)),
  },
]

/** Measures what a call costs three replicas, in a small and in a large table. */
export async function measureTables(scale: Scale): Promise<Table> {
  const [rounds, large] = scale === "quick" ? [1, 20_000] : [7, 1_000_000]
  const rows: Array<Row> = []
  for (const mode of MODES)
    for (const [every, operations] of Map.groupBy(OPERATIONS, (one) => one.checkpointEveryBatches)) {
      await using few = await Account.start({ mode, checkpointEveryBatches: every, entries: SMALL })
      await using many = await Account.start({ mode, checkpointEveryBatches: every, entries: large })
      for (const operation of operations)
        rows.push({
          name: `${mode}: ${operation.name}`,
          figures: await compare(operation, few, many, rounds),
        })
    }
  return {
    title: "Tables: one call",
    settings: {
      sizes: `small: ${count(SMALL)} entries; large: ${count(large)}; each in a group of its own`,
      rounds: `${rounds} in turns, after one that warms up, by one caller`,
      figures: "medians per call, summed over three replicas; written: to files and sockets",
    },
    columns: [
      { title: "CPU, small", figure: "smallCpuMs", format: milliseconds },
      { title: "CPU, large", figure: "largeCpuMs", format: milliseconds },
      { title: "large / small", figure: "cpuRatio", format: ratio },
      { title: "written, small", figure: "smallBytes", format: bytes },
      { title: "written, large", figure: "largeBytes", format: bytes },
    ],
    rows,
    notes: [
      "A refusal writes an entry, and is rolled back. Pages and overwrites are spread over the table.",
      "A checkpoint includes the call with ten appends that it follows.",
    ],
  }
}

/** Fills one table in replicas with a small heap, kills them all, and reads it again. */
export async function measureTableMemory(scale: Scale): Promise<Table> {
  const entries = scale === "quick" ? 100_000 : 5_000_000
  const rows: Array<Row> = []
  for (const mode of MODES) {
    const startedMs = performance.now()
    await using account = await Account.start({
      mode,
      checkpointEveryBatches: 1000,
      entries,
      heapMb: HEAP_MB,
    })
    const { group } = account
    const fillMs = performance.now() - startedMs
    for (let i = 0; i < 1000; i++) await account.readPage()
    const peaks = group.names.flatMap((name) => processMemory(group.replica(name).pid)?.peakBytes ?? [])
    await Promise.all(group.names.map((name) => group.replica(name).kill()))
    const killedMs = performance.now()
    await group.startReplicas()
    await account.readPage()
    const restartMs = performance.now() - killedMs
    await account.append(1)
    const storeBytes = storeSize(group.dataDir("r0")).fileBytes
    const figures = {
      fillMs,
      restartMs,
      storeBytes,
      ...(peaks.length > 0 && { peakBytes: Math.max(...peaks) }),
    }
    rows.push({ name: mode, figures })
  }
  return {
    title: `Tables: ${count(entries)} entries in a heap of ${HEAP_MB} MB`,
    settings: { replicas: `three, filled by calls of ${count(FILLED_AT_ONCE)} entries, and then all killed` },
    columns: [
      { title: "fill", figure: "fillMs", format: milliseconds },
      { title: "peak RSS", figure: "peakBytes", format: bytes },
      { title: "store", figure: "storeBytes", format: bytes },
      { title: "restart until the first page", figure: "restartMs", format: milliseconds },
    ],
    rows,
    notes: ["Every page that is read is checked."],
  }
}

async function compare(
  operation: Operation,
  few: Account,
  many: Account,
  rounds: number,
): Promise<Row["figures"]> {
  const [small, large] = [Array<Cost>(), Array<Cost>()]
  for (let round = 0; round <= rounds; round++) {
    small.push(await few.costOf(operation))
    large.push(await many.costOf(operation))
  }
  const typical = (costs: ReadonlyArray<Cost>, figure: keyof Cost): number =>
    median(costs.slice(1).map((cost) => cost[figure]))
  const figures = {
    smallCpuMs: typical(small, "cpuMs"),
    largeCpuMs: typical(large, "cpuMs"),
    cpuRatio: typical(large, "cpuMs") / typical(small, "cpuMs"),
    smallBytes: typical(small, "writtenBytes"),
    largeBytes: typical(large, "writtenBytes"),
  }
  return Object.fromEntries(Object.entries(figures).filter(([, value]) => Number.isFinite(value)))
}

type Cost = Readonly<Record<"cpuMs" | "writtenBytes", number>>

/** One account in a group of its own. Its methods check their results. */
class Account implements AsyncDisposable {
  readonly group: BenchGroup
  readonly client: ActorClient<Statement>
  #size = 0
  #picks = 0

  private constructor(group: BenchGroup, client: ActorClient<Statement>) {
    this.group = group
    this.client = client
  }

  static async start(options: {
    readonly mode: string
    readonly checkpointEveryBatches: number
    readonly entries: number
    readonly heapMb?: number
  }): Promise<Account> {
    const { mode, entries, ...others } = options
    const group = await BenchGroup.start({
      module: "statement.ts",
      env: { [MODE_VARIABLE]: mode },
      ...others,
    })
    try {
      const account = new Account(group, (await group.connect()).actor(statementOf(mode), "ada"))
      while (account.#size < entries) await account.append(Math.min(FILLED_AT_ONCE, entries - account.#size))
      return account
    } catch (cause) {
      await group[Symbol.asyncDispose]()
      throw cause
    }
  }

  async append(entries: number): Promise<void> {
    strictEqual(await this.client.append(entries), (this.#size += entries))
  }

  async readPage(): Promise<void> {
    const before = this.#pick()
    const page = await this.client.page(before)
    strictEqual(page.at(49)?.note, `payment for order ${before - 50}`)
  }

  overwrite(): Promise<void> {
    return this.client.correct(this.#pick(), -this.#picks)
  }

  async costOf({ run, times }: Operation): Promise<Cost> {
    const total = (of: (pid: number) => number | undefined): number =>
      this.group.names.reduce((sum, name) => sum + (of(this.group.replica(name).pid) ?? Number.NaN), 0)
    const [cpu, written] = [total(cpuMs), total(writtenBytes)]
    for (let i = 0; i < times; i++) await run(this)
    await sleep(SETTLE_MS)
    return { cpuMs: (total(cpuMs) - cpu) / times, writtenBytes: (total(writtenBytes) - written) / times }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.group[Symbol.asyncDispose]()
  }

  /** Multiples of the golden ratio are spread evenly, and do not repeat. */
  #pick(): number {
    return 50 + Math.floor(((++this.#picks * 0.618_033_988_75) % 1) * (this.#size - 50))
  }
}
