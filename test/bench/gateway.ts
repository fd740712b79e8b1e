import { createToken, hashToken } from "@lockstep/gateway"
import { Voted } from "./counter.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import { type Post, sendLoad } from "./http-load.ts"
import { PeerMissing, startFolder, startScript } from "./peers/program.ts"
import { startRestateService } from "./peers/restate.ts"
import type { Scale } from "./scale.ts"
import { median } from "./statistics.ts"
import { count, microseconds, milliseconds, ratio, type Row, type Table } from "./table.ts"

const SIZES = {
  full: { connections: 256, rounds: 5, forMs: 3000 },
  quick: { connections: 256, rounds: 1, forMs: 500 },
} satisfies Record<Scale, unknown>

/** An HTTP server, and its results so far. */
interface Server {
  readonly name: string
  readonly post: Post
  /** The process that serves HTTP, if its CPU time is of interest. */
  readonly pid?: number
  readonly rounds: Array<Readonly<Record<string, number>>>
  requests: number
}

/** Compares the gateway of a voted group with a bare handler on the same HTTP server, and with Restate's ingress. */
export async function measureGateway(scale: Scale): Promise<Table> {
  const size = SIZES[scale]
  await using stack = new AsyncDisposableStack()
  const group = stack.use(await BenchGroup.start({ module: "counter.ts", checkpointEveryBatches: 10_000 }))
  const token = createToken()
  const script = await startScript("lockstep-gateway.ts", [group.servers.join(), hashToken(token)])
  const gateway = serverOf("gateway, state machine, f = 1", stack.use(script), token)
  const bare = serverOf("bare Hono handler", stack.use(await startScript("bare-handler.ts", [])), token)
  const restate = await startIngress(stack)
  const servers = [bare, gateway, ...(restate instanceof PeerMissing ? [] : [restate])]
  for (let round = 0; round <= size.rounds; round++)
    for (const server of servers) await runRound(server, size)
  await checkCounters(group, size.connections, gateway.requests)
  return {
    title: "HTTP commands",
    settings: {
      load: `${size.connections} HTTP/1.1 connections, each with its own key and one request in flight`,
      rounds: `medians of ${size.rounds} interleaved rounds of ${size.forMs} ms, after one to warm up`,
      gateway:
        "one process; checks a bearer token and a rate limit; three replicas, two equal votes, a synced log",
    },
    columns: [
      { title: "requests/s", figure: "perSecond", format: count },
      { title: "gateway ×", figure: "gatewayRatio", format: ratio },
      { title: "p50", figure: "p50Ms", format: milliseconds },
      { title: "p99", figure: "p99Ms", format: milliseconds },
      { title: "CPU per request", figure: "cpuUs", format: microseconds },
    ],
    rows: servers.map((server) => rowOf(server, gateway)),
    notes: [
      "gateway × is the gateway's rate divided by the row's.",
      ...(restate instanceof PeerMissing ? [`Restate is skipped: ${restate.message}`] : []),
    ],
  }
}

function serverOf(
  name: string,
  { line, pid }: { readonly line: string; readonly pid: number },
  token: string,
): Server {
  const post = {
    port: Number(line),
    pathOf: (key: number) => `/actors/bench/Counter/${key}/add`,
    body: '{"amount":1}',
    headers: [`Authorization: Bearer ${token}`],
  }
  return { name, post, pid, rounds: [], requests: 0 }
}

async function startIngress(stack: AsyncDisposableStack): Promise<Server | PeerMissing> {
  try {
    const { path } = stack.use(await startFolder())
    const { port } = stack.use(await startRestateService(path, "restate-counter.ts", []))
    const post = { port, pathOf: (key: number) => `/Counter/${key}/add`, body: "1" }
    return { name: "Restate's ingress, one node", post, rounds: [], requests: 0 }
  } catch (cause) {
    if (cause instanceof PeerMissing) return cause
    throw cause
  }
}

/** The first round of a server only warms it up. */
async function runRound(server: Server, size: Parameters<typeof sendLoad>[1]): Promise<void> {
  const usedMs = (): number => (server.pid === undefined ? undefined : cpuMs(server.pid)) ?? Number.NaN
  const beforeMs = usedMs()
  const burst = await sendLoad(server.post, size)
  if (server.requests > 0)
    server.rounds.push({ ...burst, cpuUs: (1000 * (usedMs() - beforeMs)) / burst.requests })
  server.requests += burst.requests
}

async function checkCounters(group: BenchGroup, keys: number, acknowledged: number): Promise<void> {
  const client = await group.connect()
  const values = await Promise.all(
    Array.from({ length: keys }, (_, key) => client.actor(Voted, `${key}`).read()),
  )
  const sum = values.reduce((total, value) => total + value, 0)
  if (sum !== acknowledged)
    throw new Error(`The gateway acknowledged ${acknowledged} calls, but the counters add up to ${sum}.`)
}

function rowOf({ name, rounds }: Server, gateway: Server): Row {
  const medianOf = (figure: string): number => median(rounds.map((round) => round[figure] ?? 0))
  const ratios = rounds.map((round, i) => (gateway.rounds[i]?.["perSecond"] ?? 0) / (round["perSecond"] ?? 0))
  const figures = ["perSecond", "p50Ms", "p99Ms", "cpuUs"].map((figure) => [
    figure,
    medianOf(figure) || undefined,
  ])
  return { name, figures: { ...Object.fromEntries(figures), gatewayRatio: median(ratios) } }
}
