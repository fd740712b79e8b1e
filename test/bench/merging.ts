import { mkdir } from "node:fs/promises"
import { join } from "node:path"
import { Audit } from "./audit.ts"
import { callAll, callFor } from "./callers.ts"
import type { Contender } from "./contender.ts"
import { BenchGroup } from "./group.ts"
import { median, spread } from "./statistics.ts"
import { MergingCounter } from "./merging-counter.ts"
import { PeerMissing, startFolder } from "./peers/program.ts"
import { startRedisAlways, startRedisFirst } from "./peers/redis.ts"
import type { Scale } from "./scale.ts"
import { bytes, count, milliseconds, plusMinus, ratio, type Row, type Table } from "./table.ts"
import { LoroMap, type Merging, LockstepMap, measureSize, YjsMap } from "./crdt-sizes.ts"

const KEYS = Array.from({ length: 10_000 }, (_, i) => `key-${i}`)
const COUNTERS = KEYS.slice(0, 1000)
const CALLERS = 1000
const WARM_UP_CALLS = 50_000

/** Measures multi-master: write speed against Redis, and CRDT size against Yjs and Loro. */
export async function measureMerging(scale: Scale): Promise<Table> {
  const rounds = scale === "quick" ? 3 : 7
  const forMs = scale === "quick" ? 300 : 1500
  await using stack = new AsyncDisposableStack()
  const { subjects, skipped } = await startAll(stack)
  for (const subject of subjects) await subject.warmUp()
  for (let round = 0; round < rounds; round++)
    for (const subject of subjects) {
      await subject.measure(forMs)
      process.stderr.write(".")
    }
  process.stderr.write("\n")
  for (const subject of subjects) await subject.check()
  const writes = subjects.map((subject) => subject.row())
  const weights = [
    sizeRowOf("lockstep", (name) => new LockstepMap(name)),
    sizeRowOf("Yjs", () => new YjsMap()),
    sizeRowOf("Loro", () => new LoroMap()),
  ]
  return {
    title: "Multi-master writes",
    settings: {
      rounds,
      writes: `to ${count(COUNTERS.length)} counters on three replicas, ${count(forMs)} ms per figure and round: p50 with one caller, writes/s with ${count(CALLERS)}`,
      bytes: `for a map of ${count(KEYS.length)} keys that three replicas write in turn; sent: for a tenth of the keys; kept: after ten overwrites; left: after removal`,
    },
    columns: COLUMNS,
    rows: [...writes, ...weights],
    notes: [
      "Medians of rounds (spread). At the end, every counter equalled its acknowledged calls, and all replicas of each map read the last write.",
      ...skipped,
      ...comparisons(writes, ["p50Ms", "perSecond"]),
      ...comparisons(weights, ["changedBytes", "keyBytes"]),
    ],
  }
}

const COLUMNS: Table["columns"] = [
  { title: "p50", figure: "p50Ms", format: milliseconds },
  { title: "", figure: "p50Spread", format: plusMinus },
  { title: "writes/s", figure: "perSecond", format: count },
  { title: "", figure: "perSecondSpread", format: plusMinus },
  { title: "sent", figure: "changedBytes", format: bytes },
  { title: "kept/key", figure: "keyBytes", format: bytes },
  { title: "left/key", figure: "removedBytes", format: bytes },
]

/** Starts the installed contenders, Lockstep first, and lists the missing ones. */
async function startAll(
  stack: AsyncDisposableStack,
): Promise<{ readonly subjects: ReadonlyArray<Subject>; readonly skipped: ReadonlyArray<string> }> {
  const folder = stack.use(await startFolder())
  const subjects = [new Subject(stack.use(await startLockstep()))]
  const skipped: Array<string> = []
  for (const start of [startRedisFirst, startRedisAlways]) {
    const path = join(folder.path, start.name)
    await mkdir(path)
    try {
      subjects.push(new Subject(stack.use(await start(path))))
    } catch (cause) {
      if (!(cause instanceof PeerMissing)) throw cause
      skipped.push(`Redis is skipped: ${cause.message}`)
    }
  }
  return { subjects, skipped }
}

async function startLockstep(): Promise<Contender> {
  const group = await BenchGroup.start({ module: "merging-counter.ts", checkpointEveryBatches: 1000 })
  const client = await group.connect()
  return {
    name: "lockstep: a write waits for one disk",
    counter(key) {
      const counter = client.actor(MergingCounter, key)
      return () => counter.add(1)
    },
    [Symbol.asyncDispose]: () => group[Symbol.asyncDispose](),
  }
}

/** One contender's counters and measurements. */
class Subject {
  readonly #name: string
  /** One value per round. */
  readonly #p50Ms: Array<number> = []
  readonly #perSecond: Array<number> = []
  readonly #audit: Audit

  constructor(contender: Contender) {
    this.#name = contender.name
    this.#audit = new Audit(COUNTERS.map((key) => contender.counter(key)))
  }

  /**
   * Warms up by call count, not by time: on a busy machine a fixed time is too short for the JIT compiler.
   */
  async warmUp(): Promise<void> {
    await callAll({ calls: WARM_UP_CALLS, open: CALLERS }, (i) => this.#write(i))
  }

  async measure(forMs: number): Promise<void> {
    const write = (i: number): Promise<void> => this.#write(i)
    this.#p50Ms.push((await callFor({ forMs, open: 1 }, write)).p50Ms)
    this.#perSecond.push((await callFor({ forMs, open: CALLERS }, write)).perSecond)
  }

  check(): Promise<void> {
    return this.#audit.check(this.#name)
  }

  row(): Row {
    return {
      name: this.#name,
      figures: {
        p50Ms: median(this.#p50Ms),
        p50Spread: spread(this.#p50Ms),
        perSecond: median(this.#perSecond),
        perSecondSpread: spread(this.#perSecond),
      },
    }
  }

  #write(i: number): Promise<void> {
    return this.#audit.add(i % COUNTERS.length)
  }
}

function sizeRowOf(name: string, start: (replica: string) => Merging): Row {
  return { name: `${name}: a map`, figures: { ...measureSize(KEYS, ["r0", "r1", "r2"].map(start)) } }
}

/** The first row divided by each other one: ratios carry over to other machines. */
function comparisons(
  [first, ...others]: ReadonlyArray<Row>,
  compared: ReadonlyArray<string>,
): ReadonlyArray<string> {
  const titleOf = (figure: string): string => COLUMNS.find((column) => column.figure === figure)?.title ?? ""
  return others.map(({ name, figures }) => {
    const ratios = compared.map((figure) => {
      const [ours = Number.NaN, theirs = Number.NaN] = [first?.figures[figure], figures[figure]]
      return `${titleOf(figure)} ${ratio(ours / theirs)} ×`
    })
    return `Lockstep / ${name}: ${ratios.join(", ")}`
  })
}
