import { callAll } from "../callers.ts"
import type { Bar, BarGroup } from "../chart.ts"
import { sendLoad } from "../http-load.ts"
import { PeerMissing, startFolder } from "../peers/program.ts"
import type { Scale } from "../scale.ts"
import { median, spread } from "../statistics.ts"
import { count, ratio, type Row, type Table } from "../table.ts"
import { type Database, DATABASES } from "./databases.ts"
import { ModuleProcess } from "./module-process.ts"
import type { Operation, Store, Suite } from "./suite.ts"
import { columnsOf, mediansOf, ratioOf, type Series, type Side, takeTurns, valuesOf } from "./turns.ts"
import type * as WebServer from "./web-server.ts"

const CONNECTIONS = 128
const FIRST_WARM_UP_MS = 20_000
const PEERS = ["PostgreSQL", "Restate"]

/** Runs a published benchmark through the same web server, in front of each database. */
export async function measureService(suite: Suite, scale: Scale): Promise<Table> {
  const schedule =
    scale === "quick" ? { rounds: 1, forMs: 200, warmUpMs: 100 } : { rounds: 5, forMs: 1200, warmUpMs: 2000 }
  await using stack = new AsyncDisposableStack()
  const folder = stack.use(await startFolder())
  const settings = { ...suite.settings }
  const services: Array<Service> = []
  for (const [name, start] of Object.entries(DATABASES))
    try {
      const database = stack.use(await start(suite.type, folder.path))
      services.push(await startService(suite, database, stack))
      settings[name] = database.about
    } catch (cause) {
      if (!(cause instanceof PeerMissing)) throw cause
      settings[name] = `skipped: ${cause.message}`
    }
  const rows: Array<Row> = []
  const groups: Array<BarGroup> = []
  // Code that runs once per batch needs thousands of batches before V8 has optimised it.
  const [first] = scale === "quick" ? [] : Object.values(suite.workloads)
  for (const service of services)
    for (const side of first ? service.sidesOf(first) : []) await side.run(FIRST_WARM_UP_MS)
  for (const [name, next] of Object.entries(suite.workloads)) {
    const all = await takeTurns(
      services.flatMap((service) => service.sidesOf(next)),
      schedule,
    )
    rows.push(...all.map((series) => ({ name: `${name}: ${series.name}`, figures: figuresOf(series, all) })))
    groups.push({ name, bars: all.map(barOf) })
  }
  for (const service of services) await service.check()
  return {
    title: suite.title,
    settings: {
      ...settings,
      load: `${CONNECTIONS} connections with one request each, from a generator on the same cores`,
      rounds: `${schedule.rounds} per workload, interleaved, ${count(schedule.forMs)} ms each`,
    },
    columns: columnsOf(
      [
        ...PEERS.map((peer) => ({ title: `× ${peer}`, figure: `ratioTo${peer}`, format: ratio })),
        { title: "retries", figure: "retriesPerRequest", format: ratio },
      ],
      ["web", "execution", "storage"],
    ),
    rows,
    notes: [
      "Medians of rounds (spread). × compares rates, round by round. For PostgreSQL it uses the fastest pool.",
      "Retries: serialization failures and deadlocks per request. The web server repeats such a transaction at once.",
      "The last four columns are processor time per request. Execution: all replicas, the primary, or Restate's service.",
      "Storage: all log servers, the standby, or Restate's server.",
    ],
    charts: [{ title: suite.title, unit: "calls per second", better: "more", scale: "linear", groups }],
  }
}

/** A loaded database with its web servers. */
interface Service {
  sidesOf(next: () => Operation): ReadonlyArray<Side>
  check(): Promise<void>
}

async function startService(suite: Suite, database: Database, stack: AsyncDisposableStack): Promise<Service> {
  const servers = await Promise.all(
    Object.entries(database.backends).map(async ([name, backend]) => {
      const server = stack.use(new ModuleProcess<typeof WebServer>("web-server.ts"))
      return {
        name,
        server,
        pids: { web: [server.pid], ...database.pids },
        port: await server.call("listen", backend),
      }
    }),
  )
  const store = storeAt(servers[0]?.port ?? 0)
  await callAll({ calls: suite.records, open: CONNECTIONS }, (index) => store(suite.insert(index)))
  const audit = suite.audit()
  return {
    sidesOf: (next) =>
      servers.map(({ name, server, pids, port }) => {
        const post = { port, pathOf: () => "/", body: () => JSON.stringify(next()), onBody: audit.onBody }
        const run: Side["run"] = async (forMs) => {
          const burst = await sendLoad(post, { connections: CONNECTIONS, forMs })
          const retries = await server.call("takeRetries", undefined)
          return { ...burst, retriesPerRequest: retries / burst.requests }
        }
        return { name, pids, run }
      }),
    // Restate's messages may still be on their way during the first check.
    check: () => audit.check(store).catch(() => audit.check(store)),
  }
}

function storeAt(port: number): Store {
  return async (operation) => {
    const response = await fetch(`http://127.0.0.1:${port}`, {
      method: "POST",
      body: JSON.stringify(operation),
    })
    if (!response.ok) throw new Error(`${operation[0]} failed: ${await response.text()}`)
    return response.json()
  }
}

function figuresOf(series: Series, all: ReadonlyArray<Series>): Row["figures"] {
  const fastestFirst = all.toSorted((a, b) => barOf(b).value - barOf(a).value)
  const ratios = PEERS.map((peer) => {
    const base = fastestFirst.find(({ name }) => name.startsWith(peer))
    return [`ratioTo${peer}`, ratioOf(series, base, "perSecond")]
  })
  return { ...mediansOf(series), ...Object.fromEntries(ratios) }
}

function barOf(series: Series): Bar {
  const rates = valuesOf(series, "perSecond")
  return { name: series.name, value: median(rates), spread: spread(rates) }
}
