import { ratio, render, type Row } from "../bench/table.ts"
import { commandLine, positive } from "../command-line.ts"
import { trafficByCause } from "./traffic.ts"

const USAGE = `
Counts the log entries and packets of a simulated group with 4 to 256 partitions.

  npm run simulate:traffic -- [--calls N]

  --calls N   calls to each partition, within one second (default: 50)

See docs/internals/simulation.md.
`
const { values } = commandLine(USAGE, { options: { calls: { type: "string", default: "50" } } })
const callsPerPartition = positive("calls", values.calls)
const rows = [4, 16, 64, 256].map(rowOf)
const columns = Object.keys(rows[0]?.figures ?? {}).map((figure) => ({
  title: figure,
  figure,
  format: ratio,
}))
const settings = {
  load: `${callsPerPartition} calls to each partition, within one second`,
  near: "a message to one of three other partitions",
  scattered: "a message to any other partition",
  idle: "per partition and second",
}
process.stdout.write(render({ title: "partitions", settings, columns, rows }))

function rowOf(partitions: number): Row {
  const {
    idle,
    calls,
    nearMessages: near,
    scatteredMessages: scattered,
  } = trafficByCause({ partitions, callsPerPartition })
  const figures = {
    "entries/call": calls.entries / calls.calls,
    "packets/call": calls.packets / calls.calls,
    "entries/near": near.entries / near.messages,
    "packets/near": near.packets / near.messages,
    "entries/scattered": scattered.entries / scattered.messages,
    "packets/scattered": scattered.packets / scattered.messages,
    "idle packets": idle.packets / idle.seconds / partitions,
  }
  return { name: String(partitions), figures }
}
