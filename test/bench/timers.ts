import { startServer } from "lockstep/develop"
import { callAll, callFor } from "./callers.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import type { Scale } from "./scale.ts"
import { median } from "./statistics.ts"
import { bytes, count, microseconds, milliseconds, ratio, type Row, type Table } from "./table.ts"
import { Alarm, Plain, WITHOUT_MESSAGING } from "./timer-actors.ts"

const OPEN = 1000
const OWNERS = 100_000

/** Measures what waiting timers cost: memory, and the speed of other calls. The groups take turns. */
export async function measureTimers(scale: Scale): Promise<Table> {
  const [sizes, rounds, forMs] =
    scale === "quick" ? [[0, 1000, 10_000], 1, 100] : [[0, 100_000, 1_000_000], 15, 400]
  await using stack = new AsyncDisposableStack()
  const server = stack.use(await startServer())
  const subjects: Array<Subject> = []
  for (const timers of [undefined, ...sizes]) {
    const group = await BenchGroup.start({
      module: "timer-actors.ts",
      checkpointEveryBatches: 1000,
      replicas: 1,
      server,
      group: `timers-${timers ?? "none"}`,
      env: timers === undefined ? { [WITHOUT_MESSAGING]: "1" } : {},
    })
    subjects.push(await Subject.start(stack.use(group), timers))
  }
  for (let round = 0; round <= rounds; round++)
    for (const subject of round % 2 === 0 ? subjects : subjects.toReversed())
      await subject.measure(forMs, round === 0)
  return {
    title: "Waiting timers",
    settings: {
      group: "one replica process (f = 0) with a data folder, one nats-server",
      timers: `named, due in 30 days, set by up to ${count(OWNERS)} actors`,
      rounds: `${rounds} of ${forMs} ms per figure, interleaved`,
      "p50, calls/s": `calls to a class without messaging: one at a time, and ${count(OPEN)} open`,
      "CPU per call": `of the replica, with ${count(OPEN)} calls open; "replace" replaces a named timer`,
    },
    columns: [
      { title: "p50", figure: "p50Ms", format: milliseconds },
      { title: "calls/s", figure: "perSecond", format: count },
      { title: "×", figure: "relative", format: ratio },
      { title: "CPU per call", figure: "cpuUs", format: microseconds },
      { title: "CPU per replace", figure: "replaceUs", format: microseconds },
      { title: "memory per timer", figure: "perTimerBytes", format: bytes },
    ],
    rows: subjects.map((subject) => subject.row(subjects[0])),
    notes: [
      "Medians of rounds. × is the median of each round's calls/s, divided by those of the first row.",
      "Memory is the growth of the heap and its buffers, after a checkpoint and garbage collection.",
    ],
  }
}

/** One group, with a number of waiting timers, or without a class that uses messaging. */
class Subject {
  readonly #group: BenchGroup
  readonly #timers: number | undefined
  readonly #perTimerBytes: number | undefined
  readonly #rounds: Array<Record<"p50Ms" | "perSecond" | "cpuUs" | "replaceUs", number>> = []

  private constructor(group: BenchGroup, timers: number | undefined, perTimerBytes: number | undefined) {
    this.#group = group
    this.#timers = timers
    this.#perTimerBytes = perTimerBytes
  }

  static async start(group: BenchGroup, timers: number | undefined): Promise<Subject> {
    if (timers === undefined || timers === 0) return new Subject(group, timers, undefined)
    const client = await group.connect()
    const owner = (i: number) => client.actor(Alarm, `key-${i % OWNERS}`)
    const memory = async (): Promise<number> => {
      await group.checkpointed(() => owner(0).ring())
      return (await group.held("r0")).heapBytes
    }
    await callAll({ calls: Math.min(timers, OWNERS), open: OPEN }, (i) => owner(i).ring())
    const before = await memory()
    await callAll({ calls: timers, open: OPEN }, (i) => owner(i).set(`timer-${Math.floor(i / OWNERS)}`))
    return new Subject(group, timers, ((await memory()) - before) / timers)
  }

  async measure(forMs: number, isWarmUp: boolean): Promise<void> {
    const client = await this.#group.connect()
    const [counter, alarm] = [client.actor(Plain, "key"), client.actor(Alarm, "other")]
    const { p50Ms } = await callFor({ forMs, open: 1 }, () => counter.add(1))
    const { perSecond, cpuUs } = await this.#load(forMs, () => counter.add(1))
    const replace = this.#timers === undefined ? undefined : await this.#load(forMs, () => alarm.set("one"))
    if (!isWarmUp) this.#rounds.push({ p50Ms, perSecond, cpuUs, replaceUs: replace?.cpuUs ?? Number.NaN })
  }

  row(first: Subject = this): Row {
    const of = (figure: "p50Ms" | "perSecond" | "cpuUs" | "replaceUs"): number | undefined => {
      const value = median(this.#rounds.map((round) => round[figure]))
      return Number.isNaN(value) ? undefined : value
    }
    const relative = median(
      this.#rounds.map(({ perSecond }, i) => perSecond / (first.#rounds[i]?.perSecond ?? 0)),
    )
    return {
      name: this.#timers === undefined ? "no class with messaging" : `${count(this.#timers)} timers`,
      figures: {
        p50Ms: of("p50Ms"),
        perSecond: of("perSecond"),
        relative,
        cpuUs: of("cpuUs"),
        replaceUs: of("replaceUs"),
        perTimerBytes: this.#perTimerBytes,
      },
    }
  }

  async #load(forMs: number, call: () => Promise<unknown>): Promise<{ perSecond: number; cpuUs: number }> {
    const usedMs = (): number => cpuMs(this.#group.replica("r0").pid) ?? Number.NaN
    const beforeMs = usedMs()
    let calls = 0
    const { perSecond } = await callFor({ forMs, open: OPEN }, () => (calls++, call()))
    return { perSecond, cpuUs: (1000 * (usedMs() - beforeMs)) / calls }
  }
}
