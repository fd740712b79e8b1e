import { basename, resolve } from "node:path"
import { pathToFileURL } from "node:url"
import { findFreePorts } from "@lockstep/nats"
import { startServer } from "lockstep/develop"
import { Project } from "../../framework/cli/test/program.ts"
import type { Scale } from "./scale.ts"
import type * as Counted from "./service/counted-process.ts"
import { moduleOf } from "./service/databases.ts"
import { ModuleProcess } from "./service/module-process.ts"
import { bytes, type Row, type Table } from "./table.ts"

/** Each batch follows the result of the previous one, so timing does not change the batches. */
const WORKLOADS: Readonly<Record<string, Counted.Workload>> = {
  "1,024 counters": { type: "Counter", calls: 1024, batches: 250 },
  "64 reads of 1 kB": { type: "UserRecord", calls: 64, batches: 1000 },
  "one counter": { type: "Counter", calls: 1, batches: 2000 },
}

/** Code that runs once per batch needs thousands of batches before V8 has optimised it. */
const WARM_UP_BATCHES = 4000
/** Without other threads, V8 compiles at the same points in each run, and frees buffers within a collection. */
const NODE_FLAGS = ["--single-threaded", "--expose-gc"]

/** Counts the work of one call, beside another checkout if one is given. A busy machine hardly changes the counts. */
export async function measureCounts(scale: Scale, against: string | undefined): Promise<Table> {
  const rows: Array<Row> = []
  for (const [name, workload] of Object.entries(WORKLOADS)) {
    rows.push({ name, figures: await countWork(workload, scale) })
    const other = against && resolve(against)
    if (other) rows.push({ name: `  ${basename(other)}`, figures: await countWork(workload, scale, other) })
  }
  const tenths = (value: number): string => value.toFixed(1)
  const digits = (value: number): string => value.toPrecision(3)
  return {
    title: "Work per call, in batches of",
    settings: {
      lockstep: "state machine, f = 1, unsigned; three replicas in one process, with data directories",
    },
    columns: [
      { title: "functions: client", figure: "clientFunctions", format: tenths },
      { title: "replicas", figure: "replicasFunctions", format: tenths },
      { title: "allocated: client", figure: "clientBytes", format: bytes },
      { title: "replicas", figure: "replicasBytes", format: bytes },
      { title: "network", figure: "networkBytes", format: bytes },
      { title: "packets", figure: "packets", format: digits },
      { title: "entries", figure: "entries", format: digits },
    ],
    rows,
    notes: [
      "Functions: the calls of JavaScript functions, as V8's coverage counts them. Built-in functions are missing.",
      "Allocated: objects and buffers, in optimised code. Network and packets: all that the server sends.",
    ],
  }
}

async function countWork(
  workload: Counted.Workload,
  scale: Scale,
  checkout?: string,
): Promise<Row["figures"]> {
  await using stack = new AsyncDisposableStack()
  const project = stack.use(new Project({ "actors.js": moduleOf(workload.type) }, checkout))
  const [port = 0] = await findFreePorts(1)
  const server = stack.use(await startServer({ config: `http: "127.0.0.1:${port}"` }))
  const group = { module: pathToFileURL(project.path("actors.js")).href, servers: server.url }
  const start = () => stack.use(new ModuleProcess<typeof Counted>("counted-process.ts", NODE_FLAGS))
  const [client, replicas] = [start(), start()]
  await replicas.call("host", { ...group, dataDir: project.path("data") })
  await client.call("connect", { ...group, type: workload.type })
  const batches = scale === "quick" ? 5 : workload.batches
  const send = (): Promise<void> => client.call("send", { ...workload, batches })
  if (scale === "full") await client.call("send", { ...workload, calls: 1, batches: WARM_UP_BATCHES })
  await send()
  const counted = async (what: Counted.Counted): Promise<ReadonlyArray<number>> => {
    await Promise.all([client, replicas].map((one) => one.call("begin", what)))
    await send()
    return Promise.all([client, replicas].map((one) => one.call("end", undefined)))
  }
  const before = await trafficAt(port)
  const [clientBytes, replicasBytes] = await counted("allocatedBytes")
  const after = await trafficAt(port)
  const [clientFunctions, replicasFunctions] = await counted("functionCalls") // last, because it ends optimisation
  const totals = {
    clientFunctions,
    replicasFunctions,
    clientBytes,
    replicasBytes,
    networkBytes: after.bytes - before.bytes,
    packets: after.packets - before.packets,
    entries: after.entries - before.entries,
  }
  const calls = batches * workload.calls
  return Object.fromEntries(Object.entries(totals).map(([name, total]) => [name, total && total / calls]))
}

/** Returns the totals of a server that has one stream. */
async function trafficAt(port: number): Promise<Readonly<Record<"bytes" | "packets" | "entries", number>>> {
  const read = async (path: string) =>
    JSON.parse(await (await fetch(`http://127.0.0.1:${port}/${path}`)).text())
  const [server, streams] = [await read("varz"), await read("jsz?streams=true")]
  const entries = streams.account_details[0].stream_detail[0].state.last_seq
  return { bytes: server.out_bytes, packets: server.out_msgs, entries }
}
