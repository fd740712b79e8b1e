import { strictEqual } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import type { ActorClient } from "lockstep"
import { Doc } from "yjs"
import { type Board, boardOf, MODE_VARIABLE } from "./change-board.ts"
import { cpuMs, writtenBytes } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import { median } from "./statistics.ts"
import type { Scale } from "./scale.ts"
import { bytes, count, milliseconds, ratio, type Row, type Table } from "./table.ts"

/** Peers gather records for up to 50 ms before they apply them. */
const SETTLE_MS = 70
const FILLED_AT_ONCE = 10_000

/** Makes one change, and checks its result. */
type Change = () => Promise<void>
type Cost = Readonly<Record<"cpuMs" | "writtenBytes", number>>

/** Measures what one change costs three replicas, in a small and in a large actor. */
export async function measureChangeCost(mode: "multiMaster" | "leaderless", scale: Scale): Promise<Table> {
  const [rounds, changes, large] = scale === "quick" ? [1, 20, 5000] : [7, 100, 100_000]
  const env = { [MODE_VARIABLE]: mode }
  await using group = await BenchGroup.start({ module: "change-board.ts", checkpointEveryBatches: 1000, env })
  const [client, actorClass] = [await group.connect(), boardOf(mode)]
  const subjects = Object.entries({
    "add to 1,000 elements": await adding(client.actor(actorClass, "small"), 1000),
    [`add to ${count(large)} elements`]: await adding(client.actor(actorClass, "large"), large),
    "keystroke in an empty text": await typing(client.actor(actorClass, "empty"), 0),
    [`keystroke in ${bytes(large)}`]: await typing(client.actor(actorClass, "long"), large),
  }).map(([name, change]) => ({ name, change, costs: Array<Cost>() }))
  for (const { change } of subjects) await costOf(group, change, changes)
  for (let round = 0; round < rounds; round++)
    for (const { change, costs } of subjects) costs.push(await costOf(group, change, changes))
  const rows = subjects.map(({ name, costs }) => rowOf(name, costs))
  return {
    title: `One change: ${mode}`,
    settings: {
      rounds: `${rounds}, of ${changes} changes by one caller`,
      figures: "summed over three replicas; written: to files and sockets",
    },
    columns: [
      { title: "CPU", figure: "cpuMs", format: milliseconds },
      { title: "written", figure: "writtenBytes", format: bytes },
      { title: "mean CPU", figure: "meanCpuMs", format: milliseconds },
      { title: "mean written", figure: "meanBytes", format: bytes },
    ],
    rows,
    notes: [
      "Medians of rounds. Means include the occasional checkpoint, which writes each changed actor in full.",
      `Large / small set: ${compared(rows.slice(0, 2))}`,
      `Long / empty text: ${compared(rows.slice(2))}`,
    ],
  }
}

async function adding(board: ActorClient<Board>, elements: number): Promise<Change> {
  let size = 0
  while (size < elements) size = await board.add(Math.min(FILLED_AT_ONCE, elements - size))
  return async () => strictEqual(await board.add(1), ++size)
}

async function typing(board: ActorClient<Board>, characters: number): Promise<Change> {
  const editor = new Doc()
  const text = editor.getText()
  let last: Uint8Array = new Uint8Array()
  editor.on("update", (update) => (last = update))
  editor.transact(() => {
    while (text.length < characters) text.insert(0, "some word ") // each insert stays a separate Yjs item
  })
  if (characters > 0) await board.edit(last)
  return async () => {
    text.insert(text.length >> 1, "x")
    strictEqual(await board.edit(last), text.length)
  }
}

async function costOf(group: BenchGroup, change: Change, times: number): Promise<Cost> {
  const total = (of: (pid: number) => number | undefined): number =>
    group.names.reduce((sum, name) => sum + (of(group.replica(name).pid) ?? Number.NaN), 0)
  const [cpu, written] = [total(cpuMs), total(writtenBytes)]
  for (let i = 0; i < times; i++) await change()
  await sleep(SETTLE_MS)
  return { cpuMs: (total(cpuMs) - cpu) / times, writtenBytes: (total(writtenBytes) - written) / times }
}

function rowOf(name: string, costs: ReadonlyArray<Cost>): Row {
  const [cpu, written] = [costs.map((cost) => cost.cpuMs), costs.map((cost) => cost.writtenBytes)]
  const figures = {
    cpuMs: median(cpu),
    writtenBytes: median(written),
    meanCpuMs: mean(cpu),
    meanBytes: mean(written),
  }
  return {
    name,
    figures: Object.fromEntries(Object.entries(figures).filter(([, value]) => !Number.isNaN(value))),
  }
}

function mean(values: ReadonlyArray<number>): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

function compared([small, large]: ReadonlyArray<Row>): string {
  const times = (figure: string): string => {
    const [a, b] = [large?.figures[figure], small?.figures[figure]]
    return a === undefined || b === undefined ? "not measured without /proc" : `${ratio(a / b)} ×`
  }
  return `CPU ${times("cpuMs")}, written ${times("writtenBytes")}`
}
