import { strictEqual } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { certifyCheckpoint } from "@lockstep/operator"
import { ask, OFFER } from "@lockstep/runtime"
import type { Client } from "lockstep"
import { callAll } from "./callers.ts"
import { cpuMs } from "./cpu.ts"
import type { FaultSelection } from "./faults.ts"
import { BenchGroup } from "./group.ts"
import { clerkOf, itemOf, MODE_VARIABLE, type ModeName, MODES, shopOf } from "./growth-actors.ts"
import type { Scale } from "./scale.ts"
import { median } from "./statistics.ts"
import { bytes, count, microseconds, ratio, type Row, type Table } from "./table.ts"

const OPEN = 1024
const LOG = { group: GroupName("main"), partition: Partition(0) }
const TIMEOUT_MS = 600_000
const MONTH_MS = 30 * 24 * 3_600_000

/** A feature's steps run in this order, in a group of their own. Each step handles `size` items. */
type Feature = Readonly<Record<string, (trial: Trial) => Promise<unknown>>>

const restart = (trial: Trial): Promise<void> => trial.restart()

const FEATURES = {
  actors: {
    create: (t) => t.each((i) => t.item(i).write(i)),
    call: (t) => t.each((i) => t.item(i).write(-i)),
    list: (t) => t.list(t.size),
    checkpoint: (t) => t.checkpoint(),
    "list from disk": (t) => t.list(t.size),
    restart,
    delete: (t) => t.each((i) => t.item(i).close()),
    "checkpoint after": (t) => t.checkpoint(),
  },
  keys: {
    "keys of one actor": (t) => t.each((i) => t.item(0, `first ${i}`).write(i)),
    restart,
    repeat: (t) => t.each((i) => t.item(0, `first ${i}`).write(i)),
  },
  tombstones: {
    "create with a key": (t) => t.each((i) => t.item(i, `first ${i}`).write(i)),
    delete: (t) => t.each((i) => t.item(i).close()),
    checkpoint: (t) => t.checkpoint(),
    list: (t) => t.list(0),
    restart,
  },
  tables: {
    append: (t) => t.each((i) => t.shop().put(i, 1)),
    overwrite: (t) => t.each((i) => t.shop().put((i * 7919) % t.size, 1)),
    restart,
    "take, in 20 calls": (t) => callAll({ calls: 20, open: 1 }, () => t.shop().take(t.size / 20)),
  },
  transactions: {
    append: (t) => t.each((i) => t.clerk().put(i)),
    "take, in 20": (t) => callAll({ calls: 20, open: 1 }, () => t.clerk().take(50, t.size / 1000)),
  },
  timers: {
    set: (t) => t.each((i) => t.shop().remind(`timer ${i}`, MONTH_MS)),
    checkpoint: (t) => t.checkpoint(),
    restart,
    "replace and fire": (t) => t.ring((i) => t.shop().remind(`timer ${i}`, 1000)),
  },
  messages: { deliver: (t) => t.ring(() => t.shop().forward()) },
  events: {
    emit: (t) => t.each((i) => t.shop(i % 100).announce(i)),
    read: (t) => t.readEvents(),
    restart,
  },
  runs: {
    finish: (t) => t.ring(() => t.clerk().deliver(0)),
    wait: (t) => t.ring(() => t.clerk().deliver(MONTH_MS)),
    checkpoint: (t) => t.checkpoint(),
    restart,
  },
  expiry: { "create and expire": (t) => t.expire() },
} satisfies Readonly<Record<string, Feature>>

type FeatureName = keyof typeof FEATURES

export const GROWTH_FEATURES = Object.keys(FEATURES) as ReadonlyArray<FeatureName> // a literal has no other keys

function modesOf(feature: FeatureName): ReadonlyArray<ModeName> {
  if (feature === "actors") return ["stateMachine", "primaryBackup", "multiMaster", "leaderless"]
  return feature === "transactions" || feature === "runs"
    ? ["stateMachine"]
    : ["stateMachine", "primaryBackup"]
}

/** Measures what one item of a feature costs a replica, at the usual size and at ten times that. */
export async function measureGrowth(
  feature: FeatureName,
  scale: Scale,
  { modes, runs = 1 }: FaultSelection,
): Promise<Table> {
  const size = scale === "quick" ? 1000 : 10_000
  const rows: Array<Row> = []
  for (const mode of modesOf(feature).filter((one) => modes?.includes(one) ?? true)) {
    const rounds: Array<readonly [small: Costs, large: Costs]> = []
    for (let i = 0; i < runs; i++)
      rounds.push([
        await costsOf(FEATURES[feature], mode, size),
        await costsOf(FEATURES[feature], mode, 10 * size),
      ])
    for (const step of Object.keys(FEATURES[feature])) {
      const all = (which: 0 | 1, figure: keyof Cost): Array<number> =>
        rounds.map((round) => round[which].get(step)?.[figure] ?? Number.NaN)
      const ratios = all(1, "cpuUs").map((large, i) => large / (all(0, "cpuUs")[i] ?? Number.NaN))
      const figures = {
        smallUs: median(all(0, "cpuUs")),
        largeUs: median(all(1, "cpuUs")),
        ratio: median(ratios),
        lowestRatio: Math.min(...ratios),
        highestRatio: Math.max(...ratios),
        heldBytes: median(all(1, "heldBytes")),
      }
      rows.push({ name: `${mode}: ${step}`, figures })
    }
  }
  return {
    title: `Cost per item: ${feature}`,
    settings: {
      groups: `the smallest of each mode, new for each size, with data directories and ${count(OPEN)} calls open`,
      figures: `medians of ${runs} runs, for the average replica`,
    },
    columns: [
      { title: `CPU, ${count(size)}`, figure: "smallUs", format: microseconds },
      { title: count(10 * size), figure: "largeUs", format: microseconds },
      { title: "large / small", figure: "ratio", format: ratio },
      { title: "from", figure: "lowestRatio", format: ratio },
      { title: "to", figure: "highestRatio", format: ratio },
      { title: "memory after it", figure: "heldBytes", format: bytes },
    ],
    rows,
    notes: [
      "A restart counts beyond the start of an empty replica. Memory is the heap and its buffers, with caches.",
    ],
  }
}

type Cost = Readonly<Record<"cpuUs" | "heldBytes", number>>
type Costs = ReadonlyMap<string, Cost>

async function costsOf(feature: Feature, mode: ModeName, size: number): Promise<Costs> {
  await using group = await BenchGroup.start({
    module: "growth-actors.ts",
    checkpointEveryBatches: 10_000,
    replicas: MODES[mode].replicas,
    env: { [MODE_VARIABLE]: mode },
  })
  const usedMs = (): ReadonlyMap<number, number> =>
    new Map(group.names.map((name) => group.replica(name).pid).map((pid) => [pid, cpuMs(pid) ?? Number.NaN]))
  const startMs = median([...usedMs().values()])
  const trial = new Trial(group, await group.connect(), mode, size)
  await trial.warmUp()
  const [empty, costs] = [await group.held("r0"), new Map<string, Cost>()]
  for (const [name, step] of Object.entries(feature)) {
    const before = usedMs()
    await step(trial)
    const totalMs = [...usedMs()].reduce((sum, [pid, ms]) => sum + ms - (before.get(pid) ?? startMs), 0)
    const { heapBytes } = await group.held("r0")
    costs.set(name, {
      cpuUs: (1000 * totalMs) / group.names.length / size,
      heldBytes: (heapBytes - empty.heapBytes) / size,
    })
  }
  return costs
}

/** One group, and the calls of the steps. Its methods check their results. */
class Trial {
  readonly size: number
  readonly #group: BenchGroup
  readonly #client: Client
  readonly #mode: ModeName
  readonly #Item: ReturnType<typeof itemOf>
  #classes: ReturnType<typeof shopOf> | undefined
  #Clerk: ReturnType<typeof clerkOf> | undefined

  constructor(group: BenchGroup, client: Client, mode: ModeName, size: number) {
    this.size = size
    this.#group = group
    this.#client = client
    this.#mode = mode
    this.#Item = itemOf(mode)
  }

  item(index: number, idempotencyKey?: string) {
    return this.#client.actor(
      this.#Item,
      `item ${index}`,
      idempotencyKey === undefined ? {} : { idempotencyKey },
    )
  }

  shop(index?: number) {
    return this.#client.actor(this.#shop.Shop, index === undefined ? "shop" : `shop ${index}`)
  }

  clerk() {
    return this.#client.actor((this.#Clerk ??= clerkOf(this.#shop.Shop)), "clerk")
  }

  each(call: (index: number) => Promise<unknown>): Promise<number> {
    return callAll({ calls: this.size, open: OPEN }, call)
  }

  async warmUp(): Promise<void> {
    await callAll({ calls: 10_000, open: OPEN }, (i) => this.item(0).write(i))
    await this.item(0).close()
  }

  /** Makes calls that each ring once, and waits for all of them to have rung. */
  async ring(call: (index: number) => Promise<unknown>): Promise<void> {
    const expected = (await this.shop().ring(0)) + this.size
    await this.each(call)
    while ((await this.shop().ring(0)) < expected) await sleep(100)
  }

  async list(expected: number): Promise<void> {
    let listed = 0
    for await (const _ of this.#client.keys(this.#Item)) listed++
    strictEqual(listed, expected)
  }

  async readEvents(): Promise<void> {
    let read = 0
    for await (const _ of this.#client.events(this.#shop.Shop, { after: "oldest" }))
      if (++read === this.size) return
  }

  async expire(): Promise<void> {
    await this.each((i) => this.#client.actor(this.#shop.Login, `login ${i}`).open())
    while ((await this.#group.replica("r0").status())[0]?.actors !== 0) await sleep(100)
  }

  /** The second checkpoint frees what a replica keeps for the peers that still need the first. */
  async checkpoint(): Promise<void> {
    const [{ servers, names: replicas }, { mode }] = [this.#group, MODES[this.#mode]]
    const connection = await openConnection({ servers, name: "lockstep-bench" })
    try {
      for (let i = 0; i < 2; i++) {
        await this.item(-1).write(i)
        await this.item(-1).close()
        if (this.#mode === "stateMachine") await certifyCheckpoint({ connection, log: LOG, mode }, TIMEOUT_MS)
        else
          await ask(
            OFFER,
            { connection, ...LOG },
            { _tag: "Checkpoint", partition: 0 },
            { replicas, timeoutMs: TIMEOUT_MS },
          )
      }
    } finally {
      await connection.close()
    }
  }

  async restart(): Promise<void> {
    await Promise.all(this.#group.names.map((name) => this.#group.replica(name).kill()))
    await this.#group.startReplicas()
    await this.item(-1).close()
  }

  get #shop(): ReturnType<typeof shopOf> {
    return (this.#classes ??= shopOf(this.#mode))
  }
}
