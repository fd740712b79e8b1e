import { callAll, callFor, latencies } from "./callers.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import { PeerMissing, startFolder } from "./peers/program.ts"
import { startRestateService } from "./peers/restate.ts"
import { Account, Order, type Purchase } from "./saga-actors.ts"
import type { Scale } from "./scale.ts"
import { median, spread } from "./statistics.ts"
import { count, microseconds, milliseconds, plusMinus, ratio, type Row, type Table } from "./table.ts"

const ROLES = ["stock", "wallet", "courier", "ledger"]
/** The first round is this many times as long, because the JIT compiler needs thousands of runs. */
const WARM_UP_FACTOR = 4

/** A system that runs the saga. */
interface Orchestrator extends AsyncDisposable {
  readonly name: string
  readonly about: string
  /** Starts a run, and resolves with its result. */
  checkout(purchase: Purchase): Promise<number>
  balanceOf(account: string): Promise<number>
  /** The CPU time that one replica has used, on average. */
  replicaCpuMs?(): number
}

interface Load {
  /** The number of runs in flight, and of keys. */
  readonly open: number
  readonly forMs: number
  readonly samples: number
}

/** Measures a saga of five steps, beside the same saga in Restate, in interleaved rounds. */
export async function measureWorkflows(scale: Scale): Promise<Table> {
  const [rounds, load] =
    scale === "quick"
      ? [1, { open: 32, forMs: 200, samples: 5 }]
      : [5, { open: 256, forMs: 1200, samples: 20 }]
  await using stack = new AsyncDisposableStack()
  const subjects: Array<Subject> = []
  for (const partitions of [1, 4])
    subjects.push(new Subject(stack.use(await startLockstep(partitions)), load))
  const skipped: Array<string> = []
  try {
    subjects.push(new Subject(stack.use(await startRestate(stack.use(await startFolder()).path)), load))
  } catch (cause) {
    if (!(cause instanceof PeerMissing)) throw cause
    skipped.push(`Restate is skipped: ${cause.message}`)
  }
  for (let round = 0; round <= rounds; round++) for (const subject of subjects) await subject.measure()
  for (const subject of subjects) await subject.check()
  const restate = skipped.length === 0 ? subjects.at(-1) : undefined
  return {
    title: "Workflows",
    settings: {
      saga: "three calls that each register a compensation, one outside effect that returns at once, and one more call",
      rounds: `${rounds}, interleaved, after one to warm up`,
      "runs/s": `from the first start to the last result, with ${load.open} runs in flight`,
      p50: `of ${load.samples} sequential runs per round, from the start to the result`,
    },
    columns: [
      { title: "runs/s", figure: "perSecond", format: count },
      { title: "", figure: "perSecondSpread", format: plusMinus },
      { title: "× 1 partition", figure: "partitionsRatio", format: ratio },
      { title: "× Restate", figure: "perSecondRatio", format: ratio },
      { title: "p50", figure: "p50Ms", format: milliseconds },
      { title: "× Restate", figure: "p50Ratio", format: ratio },
      { title: "CPU per run and replica", figure: "cpuUs", format: microseconds },
    ],
    rows: subjects.map((subject) => subject.row({ single: subjects[0], restate })),
    notes: [
      "Medians of rounds (spread). Each × is the median of the rounds' ratios.",
      "Every result was checked. At the end, a declined run was undone, and every account had its sum.",
      ...subjects.map(({ orchestrator: { name, about } }) => `${name}: ${about}`),
      ...skipped,
    ],
  }
}

type Round = Readonly<Record<"perSecond" | "p50Ms" | "cpuUs", number>>

/** One system's measurements. */
class Subject {
  readonly orchestrator: Orchestrator
  readonly #load: Load
  /** The first round is the warm-up. */
  readonly #rounds: Array<Round> = []
  /** The sum of the completed runs' amounts, by key. */
  readonly #sums: Array<number>
  #started = 0

  constructor(orchestrator: Orchestrator, load: Load) {
    this.orchestrator = orchestrator
    this.#load = load
    this.#sums = Array.from({ length: load.open }, () => 0)
  }

  async measure(): Promise<void> {
    const { open, forMs, samples } = this.#load
    const usedMs = (): number => this.orchestrator.replicaCpuMs?.() ?? Number.NaN
    const [beforeMs, before] = [usedMs(), this.#started]
    const length = this.#rounds.length === 0 ? WARM_UP_FACTOR : 1
    const { perSecond } = await callFor({ forMs: length * forMs, open }, () => this.#run())
    const cpuUs = (1000 * (usedMs() - beforeMs)) / (this.#started - before)
    const p50Ms = median(await latencies(samples, () => this.#run()))
    this.#rounds.push({ perSecond, p50Ms, cpuUs })
  }

  /** Throws unless a declined run fails, and each account holds the amounts of the completed runs alone. */
  async check(): Promise<void> {
    const { orchestrator } = this
    const outcome = await orchestrator
      .checkout({ key: "0", amount: 1, isDeclined: true })
      .then(String, String)
    if (!outcome.includes("Declined"))
      throw new Error(`${orchestrator.name}: a declined run gave ${outcome}.`)
    await callAll({ calls: this.#sums.length, open: 64 }, async (key) => {
      for (const role of ROLES) {
        const [balance, due] = [await orchestrator.balanceOf(`${role}-${key}`), this.#sums[key]]
        if (balance !== due)
          throw new Error(`${orchestrator.name}: ${role}-${key} has ${balance}, not ${due}.`)
      }
    })
  }

  row({ single, restate }: Readonly<Record<"single" | "restate", Subject | undefined>>): Row {
    const valuesOf = (subject: Subject, figure: keyof Round): Array<number> =>
      subject.#rounds.slice(1).map((round) => round[figure])
    const ratioOf = (figure: keyof Round, peer: Subject | undefined): number | undefined =>
      peer && median(valuesOf(this, figure).map((value, i) => value / (valuesOf(peer, figure)[i] ?? 0)))
    const cpuUs = median(valuesOf(this, "cpuUs"))
    return {
      name: this.orchestrator.name,
      figures: {
        perSecond: median(valuesOf(this, "perSecond")),
        perSecondSpread: spread(valuesOf(this, "perSecond")),
        perSecondRatio: ratioOf("perSecond", restate),
        partitionsRatio: this === restate ? undefined : ratioOf("perSecond", single),
        p50Ms: median(valuesOf(this, "p50Ms")),
        p50Ratio: ratioOf("p50Ms", restate),
        cpuUs: Number.isNaN(cpuUs) ? undefined : cpuUs,
      },
    }
  }

  async #run(): Promise<void> {
    const amount = ++this.#started
    const key = amount % this.#sums.length
    const paid = await this.orchestrator.checkout({ key: String(key), amount, isDeclined: false })
    if (paid !== amount) throw new Error(`${this.orchestrator.name}: run ${amount} returned ${paid}.`)
    this.#sums[key] = (this.#sums[key] ?? 0) + amount
  }
}

async function startLockstep(partitions: number): Promise<Orchestrator> {
  const group = await BenchGroup.start({
    module: "saga-actors.ts",
    checkpointEveryBatches: 10_000,
    partitions,
  })
  const client = await group.connect()
  return {
    name: partitions === 1 ? "Lockstep" : `Lockstep, ${partitions} partitions`,
    about:
      partitions === 1
        ? "a state machine with f = 1 in three processes, one nats-server; the run and the accounts share a partition"
        : "the same, but most calls and replies pass from one partition's log to another's",
    checkout: async (purchase) => (await client.actor(Order, purchase.key).checkout(purchase)).result(),
    balanceOf: (account) => client.actor(Account, account).add(0),
    replicaCpuMs: () =>
      group.names.reduce((sum, name) => sum + (cpuMs(group.replica(name).pid) ?? Number.NaN), 0) /
      group.names.length,
    [Symbol.asyncDispose]: () => group[Symbol.asyncDispose](),
  }
}

async function startRestate(folder: string): Promise<Orchestrator> {
  const restate = await startRestateService(folder, "restate-saga.ts", [])
  return {
    name: "Restate",
    about: `${restate.about}; the saga is a service's handler, and the accounts are virtual objects`,
    checkout: (purchase) => restate.call("/Order/checkout", purchase),
    balanceOf: (account) => restate.call(`/Account/${account}/add`, 0),
    [Symbol.asyncDispose]: async () => restate[Symbol.asyncDispose](),
  }
}
