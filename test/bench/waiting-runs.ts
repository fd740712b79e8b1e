import type { RunHandle } from "lockstep"
import { startServer } from "lockstep/develop"
import { callAll, callFor } from "./callers.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import type { Scale } from "./scale.ts"
import { median } from "./statistics.ts"
import { bytes, count, microseconds, ratio, type Row, type Table } from "./table.ts"
import { Invoice, Plain } from "./waiting-actors.ts"

const OPEN = 1000

type Wait = "sleep" | "until"

/** Measures what waiting runs cost: memory, and the speed of other calls. The groups take turns. */
export async function measureWaitingRuns(scale: Scale): Promise<Table> {
  const [runs, rounds, forMs] = scale === "quick" ? [10_000, 1, 100] : [100_000, 15, 250]
  await using stack = new AsyncDisposableStack()
  const server = stack.use(await startServer())
  const subjects: Array<Subject> = []
  for (const wait of [undefined, "sleep", "until"] as const) {
    const options = { module: "waiting-actors.ts", checkpointEveryBatches: 1000, replicas: 1, server }
    const group = stack.use(await BenchGroup.start({ ...options, group: `runs-${wait ?? "none"}` }))
    subjects.push(new Subject(group, runs, wait))
  }
  const measure = async (suffix: string): Promise<ReadonlyArray<Row>> => {
    await Promise.all(subjects.map((subject) => subject.weigh()))
    for (let round = 0; round <= rounds; round++)
      for (const subject of round % 2 === 0 ? subjects : subjects.toReversed())
        await subject.measure(forMs, round === 0)
    for (const subject of subjects) await subject.check()
    return subjects.map((subject) => subject.row(suffix, subjects[0]))
  }
  await Promise.all(subjects.map((subject) => subject.fill()))
  const fresh = await measure("")
  await Promise.all(subjects.map((subject) => subject.restart()))
  return {
    title: "Waiting runs",
    settings: {
      group: `one replica process (f = 0) with a data folder and ${count(runs)} actors, one nats-server`,
      runs: "one per actor; each has made a call, has registered its compensation, and waits for up to 30 days",
      rounds: `${rounds} of ${forMs} ms per figure, interleaved, with ${count(OPEN)} calls open`,
      "plain, same class":
        "calls to a class without messaging, and to an actor of the runs' class that has no run",
    },
    columns: COLUMNS,
    rows: [...fresh, ...(await measure(", restarted"))],
    notes: [
      "Medians of rounds. × is the median of each round's calls/s, divided by those of the group without runs.",
      "Memory is the heap and its buffers beyond those of that group, after a checkpoint and garbage collection.",
    ],
  }
}

const COLUMNS: Table["columns"] = [
  { title: "plain/s", figure: "plain", format: count },
  { title: "×", figure: "plainRatio", format: ratio },
  { title: "CPU per call", figure: "plainUs", format: microseconds },
  { title: "same class/s", figure: "sameClass", format: count },
  { title: "×", figure: "sameClassRatio", format: ratio },
  { title: "CPU per call", figure: "sameClassUs", format: microseconds },
  { title: "memory per run", figure: "perRunBytes", format: bytes },
]

type Round = Readonly<Record<"plain" | "plainUs" | "sameClass" | "sameClassUs", number>>

/** One group, whose actors each have a waiting run, or none. */
class Subject {
  readonly #group: BenchGroup
  readonly #actors: number
  readonly #wait: Wait | undefined
  /** The handles of one run in a thousand. */
  readonly #samples: Array<RunHandle> = []
  #rounds: Array<Round> = []
  #heapBytes = 0

  constructor(group: BenchGroup, actors: number, wait: Wait | undefined) {
    this.#group = group
    this.#actors = actors
    this.#wait = wait
  }

  /** Every actor receives one command, from its run or from the caller, so all groups have the same actors. */
  async fill(): Promise<void> {
    const client = await this.#group.connect()
    await callAll({ calls: this.#actors, open: OPEN }, async (i) => {
      const result = await client.actor(Invoice, `key-${i}`)[this.#wait ?? "add"](1)
      if (typeof result !== "number" && i % 1000 === 0) this.#samples.push(result)
    })
    await this.#group.checkpointed(() => client.actor(Plain, "key").add(1))
  }

  async restart(): Promise<void> {
    const { beganAt } = await this.#group.restart("r0", { store: "kept" })
    if (beganAt !== "own checkpoint") throw new Error(`The replica began at the ${beganAt}.`)
  }

  async weigh(): Promise<void> {
    this.#heapBytes = (await this.#group.held("r0")).heapBytes
  }

  async measure(forMs: number, isWarmUp: boolean): Promise<void> {
    const client = await this.#group.connect()
    const [counter, invoice] = [client.actor(Plain, "key"), client.actor(Invoice, "other")]
    const [plain, plainUs] = await this.#load(forMs, () => counter.add(1))
    const [sameClass, sameClassUs] = await this.#load(forMs, () => invoice.add(1))
    this.#rounds = isWarmUp ? [] : [...this.#rounds, { plain, plainUs, sameClass, sameClassUs }]
  }

  /** Throws unless the sampled runs still wait. */
  async check(): Promise<void> {
    for (const { id, state, waitsFor } of await Promise.all(this.#samples.map((run) => run.status())))
      if (state !== "running" || waitsFor[0]?.kind !== this.#wait)
        throw new Error(`Run ${id} is ${state}, and does not wait in ${this.#wait}.`)
  }

  row(suffix: string, control: Subject = this): Row {
    const of = (figure: keyof Round): number | undefined => {
      const value = median(this.#rounds.map((round) => round[figure]))
      return Number.isNaN(value) ? undefined : value
    }
    const ratioOf = (figure: keyof Round): number =>
      median(this.#rounds.map((round, i) => round[figure] / (control.#rounds[i]?.[figure] ?? 0)))
    return {
      name: `${this.#wait === undefined ? "no runs" : `${count(this.#actors)} in ${this.#wait}`}${suffix}`,
      figures: {
        plain: of("plain"),
        plainRatio: ratioOf("plain"),
        plainUs: of("plainUs"),
        sameClass: of("sameClass"),
        sameClassRatio: ratioOf("sameClass"),
        sameClassUs: of("sameClassUs"),
        perRunBytes: this.#wait && (this.#heapBytes - control.#heapBytes) / this.#actors,
      },
    }
  }

  /** Returns the calls per second, and the replica's CPU time per call in microseconds. */
  async #load(forMs: number, call: () => Promise<unknown>): Promise<readonly [number, number]> {
    const usedMs = (): number => cpuMs(this.#group.replica("r0").pid) ?? Number.NaN
    const beforeMs = usedMs()
    let calls = 0
    const { perSecond } = await callFor({ forMs, open: OPEN }, () => (calls++, call()))
    return [perSecond, (1000 * (usedMs() - beforeMs)) / calls]
  }
}
