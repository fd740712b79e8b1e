import { once } from "node:events"
import { type AddressInfo, createServer } from "node:net"
import { createGroup, linkGroups } from "lockstep/admin"
import { ProcessGroup, TYPESCRIPT } from "../groups/processes.ts"
import { callAll } from "./callers.ts"
import { type Mailing, Receiver, Sender } from "./messaging-actors.ts"
import { PeerMissing, startFolder } from "./peers/program.ts"
import { startRestateService } from "./peers/restate.ts"
import type { Scale } from "./scale.ts"
import { median, spread } from "./statistics.ts"
import { count, milliseconds, plusMinus, ratio, type Row, type Table } from "./table.ts"

const KEYS = Array.from({ length: 1000 }, (_, i) => `key-${i}`)
const REPLICAS = ["r0", "r1", "r2"]
const DELAY_MS = 100
const FAN_OUT = 100

/** A system in which a call to one actor sends messages to others. */
interface Messenger extends AsyncDisposable {
  readonly name: string
  readonly about: string
  readonly arrivals: Arrivals
  forward(key: string, mailing: Mailing): Promise<unknown>
  /** Calls a receiver directly, and resolves with its sum. */
  add(key: string, amount: number): Promise<number>
}

/** Measures messages between two groups, beside Restate's one-way and delayed calls, in interleaved rounds. */
export async function measureMessages(scale: Scale): Promise<Table> {
  const [rounds, forMs, samples] = scale === "quick" ? [1, 200, 10] : [5, 1500, 200]
  await using stack = new AsyncDisposableStack()
  const subjects = [new Subject(stack.use(await startLockstep()))]
  const skipped: Array<string> = []
  try {
    subjects.push(new Subject(stack.use(await startRestate(stack.use(await startFolder()).path))))
  } catch (cause) {
    if (!(cause instanceof PeerMissing)) throw cause
    skipped.push(`Restate is skipped: ${cause.message}`)
  }
  for (let round = 0; round <= rounds; round++)
    for (const subject of subjects) await subject.measure({ forMs, samples, isWarmUp: round === 0 })
  for (const subject of subjects) await subject.check()
  const rows = subjects.map((subject) => subject.row())
  return {
    title: "Messages between groups",
    settings: {
      rounds: `${rounds}, interleaved, after one to warm up`,
      "messages/s": `from the first call until the last message has run, with ${count(KEYS.length)} calls open and as many receivers`,
      "fan-out": `each call sends ${FAN_OUT} messages; in the other columns, one`,
      delayed: `each message is a timer of ${DELAY_MS} ms`,
      "call, delivery": `p50 of ${samples} sequential calls to a receiver, and of as many messages from the sender's call on`,
    },
    columns: COLUMNS,
    rows,
    notes: [
      "Medians of rounds (spread). At the end, every receiver's sum equalled its messages.",
      ...subjects.map(({ messenger: { name, about } }) => `${name}: ${about}`),
      ...skipped,
      ...comparisonOf(rows),
    ],
  }
}

const COLUMNS: Table["columns"] = [
  { title: "messages/s", figure: "single", format: count },
  { title: "", figure: "singleSpread", format: plusMinus },
  { title: "fan-out/s", figure: "fanOut", format: count },
  { title: "", figure: "fanOutSpread", format: plusMinus },
  { title: "delayed/s", figure: "delayed", format: count },
  { title: "", figure: "delayedSpread", format: plusMinus },
  { title: "call", figure: "callMs", format: milliseconds },
  { title: "delivery", figure: "deliveryMs", format: milliseconds },
  { title: "× call", figure: "deliveryPerCall", format: ratio },
]

function comparisonOf([ours, theirs]: ReadonlyArray<Row>): ReadonlyArray<string> {
  if (ours === undefined || theirs === undefined) return []
  const times = (figure: string): string => ratio((ours.figures[figure] ?? 0) / (theirs.figures[figure] ?? 0))
  return [
    `Lockstep / Restate: messages ${times("single")} ×, fan-out ${times("fanOut")} ×, delayed ${times("delayed")} ×, delivery time ${times("deliveryMs")} ×`,
  ]
}

/** One system's measurements. */
class Subject {
  readonly messenger: Messenger
  readonly #figures = new Map<string, Array<number>>()
  /** The last throughput of each workload, which sizes its next run. */
  readonly #rates = new Map<string, number>()
  #sent = 0

  constructor(messenger: Messenger) {
    this.messenger = messenger
  }

  async measure(round: {
    readonly forMs: number
    readonly samples: number
    readonly isWarmUp: boolean
  }): Promise<void> {
    const note = (figure: string, value: number): void => {
      if (!round.isWarmUp) this.#figures.set(figure, [...(this.#figures.get(figure) ?? []), value])
    }
    for (const [figure, each, afterMs] of [
      ["single", 1, 0],
      ["fanOut", FAN_OUT, 0],
      ["delayed", 1, DELAY_MS],
    ] as const) {
      const messages = Math.max(2000, ((this.#rates.get(figure) ?? 0) * round.forMs) / 1000)
      const rate = await this.#throughput({ calls: Math.ceil(messages / each), each, afterMs })
      this.#rates.set(figure, rate)
      note(figure, rate)
    }
    const [calls, deliveries] = [[], []] as [Array<number>, Array<number>] // filled below
    for (let i = 0; i < round.samples; i++) {
      calls.push(await timed(() => this.messenger.add("key-0", 0)))
      deliveries.push(
        await timed(() => Promise.all([this.#forward(i, 1, 0), this.messenger.arrivals.reach(this.#sent)])),
      )
    }
    note("callMs", median(calls))
    note("deliveryMs", median(deliveries))
    note("deliveryPerCall", median(deliveries) / median(calls))
  }

  /** Message n goes to receiver n modulo their number, so each sum is known. */
  async check(): Promise<void> {
    await callAll({ calls: KEYS.length, open: 64 }, async (index) => {
      const [sum, due] = [
        await this.messenger.add(keyOf(index), 0),
        Math.ceil((this.#sent - index) / KEYS.length),
      ]
      if (sum !== due)
        throw new Error(`${this.messenger.name}: receiver ${index} has ${sum} of ${due} messages.`)
    })
  }

  row(): Row {
    const figures = [...this.#figures].flatMap(([name, values]) => [
      [name, median(values)] as const,
      [`${name}Spread`, spread(values)] as const,
    ])
    return { name: this.messenger.name, figures: Object.fromEntries(figures) }
  }

  async #throughput({ calls, each, afterMs }: Record<"calls" | "each" | "afterMs", number>): Promise<number> {
    const tookMs = await timed(async () => {
      await callAll({ calls, open: KEYS.length }, (index) => this.#forward(index, each, afterMs))
      await this.messenger.arrivals.reach(this.#sent)
    })
    return (calls * each) / (tookMs / 1000)
  }

  #forward(index: number, messages: number, afterMs: number): Promise<unknown> {
    const keys = Array.from({ length: messages }, () => keyOf(this.#sent++))
    return this.messenger.forward(keyOf(index), { keys, afterMs })
  }
}

function keyOf(index: number): string {
  return KEYS[index % KEYS.length] ?? ""
}

async function timed(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await run()
  return performance.now() - startMs
}

/** Counts the messages whose handlers have run. */
class Arrivals {
  #count = 0
  #awaited: { readonly count: number; readonly resolve: () => void } | undefined

  add(messages: number): void {
    this.#count += messages
    if (this.#awaited !== undefined && this.#count >= this.#awaited.count) this.#awaited.resolve()
  }

  reach(total: number): Promise<void> {
    return new Promise((resolve) => {
      this.#awaited = { count: total, resolve }
      this.add(0)
    })
  }
}

async function startLockstep(): Promise<Messenger> {
  const groups = ["from", "to"]
  const log = { copies: 1, maxBytes: 4 * 1024 ** 3, maxEntryBytes: 1024 ** 2 } as const
  const accept = ["single-copy-log", "sync-interval"] as const
  const processes = await ProcessGroup.start({
    module: new URL("messaging-actors.ts", import.meta.url),
    disks: true,
    env: { NODE_OPTIONS: TYPESCRIPT },
    create: (servers) =>
      Promise.all(groups.map((group) => createGroup({ servers, group, replicas: REPLICAS, log, accept }))),
  })
  await linkGroups({ servers: processes.servers, groups })
  const client = await processes.connect({ group: "from" })
  const arrivals = new Arrivals()
  const reading = (async (): Promise<void> => {
    for await (const _ of client.events(Receiver, { after: "oldest" })) arrivals.add(1)
  })()
  return {
    name: "Lockstep",
    about:
      "two state machine groups with f = 1 in three processes, one nats-server; a message counts once two replicas have reported its handler's event",
    arrivals,
    forward: (key, mailing) => client.actor(Sender, key).forward(mailing),
    add: (key, amount) => client.actor(Receiver, key).add(amount),
    async [Symbol.asyncDispose]() {
      await client.close()
      await reading
      await processes[Symbol.asyncDispose]()
    },
  }
}

async function startRestate(folder: string): Promise<Messenger> {
  const arrivals = new Arrivals()
  const listener = createServer((socket) =>
    socket.on("data", ({ length }) => arrivals.add(length)).on("error", () => undefined),
  )
  await once(listener.listen(0, "127.0.0.1").unref(), "listening")
  const { port } = listener.address() as AddressInfo // a TCP server
  const restate = await startRestateService(folder, "restate-messages.ts", [String(port)])
  return {
    name: "Restate",
    about: `${restate.about}; a message counts once its handler has run, before the result is stored`,
    arrivals,
    forward: (key, mailing) => restate.call(`/Sender/${key}/forward`, mailing),
    add: (key, amount) => restate.call(`/Receiver/${key}/add`, amount),
    async [Symbol.asyncDispose]() {
      await restate[Symbol.asyncDispose]()
      listener.close()
    },
  }
}
