import { type ActorClass, ActorTable, Command, defineActors, Executor, Replicated } from "@lockstep/actor"
import { ActorError, ByteWriter, decodeOutcomes, encode, invariant, sliceOf } from "@lockstep/core"
import { z } from "zod"
import { MODES } from "./counter.ts"
import { median } from "./statistics.ts"
import type { Scale } from "./scale.ts"
import type { Row, Table } from "./table.ts"

/** The field beside the counter. `share` shrinks the large ones for a quick run. */
const SIZES: Record<string, (share: number) => unknown> = {
  counter: () => null,
  "1 kB record": () => ({
    customer: { id: "c-10482", name: "Ada Lovelace", email: "ada@example.com" },
    address: { street: "12 St James's Square", city: "London", zip: "SW1Y 4JH", country: "GB" },
    placedAt: new Date(1_700_000_000_000),
    status: "open",
    lines: Array.from({ length: 10 }, (_, i) => ({
      sku: `sku-${1000 + i}`,
      title: "Loose leaf tea, 250 g, in a tin",
      quantity: i,
      cents: 1250,
    })),
  }),
  "Map of 1,000": () => new Map(Array.from({ length: 1000 }, (_, i) => [`account ${i}`, i])),
  "1,000 records": () => Array.from({ length: 1000 }, (_, i) => ({ id: i, name: `account ${i}`, cents: 0 })),
  "1 MB actor": (share) => Array.from({ length: 10_000 * share }, (_, i) => String(i).padEnd(100)),
}
const VARIANTS = {
  keep: { onError: "keep" },
  rollback: {},
  validated: { isValidated: true },
  "1 % fail": { failEvery: 100 },
} satisfies Record<string, Variant>

interface Variant {
  readonly isValidated?: boolean
  readonly onError?: "keep"
  readonly failEvery?: number
}

/** Executes a batch, and returns how many of its commands ran. */
type Engine = (batch: ReadonlyArray<Buffer>) => number

/** Measures the CPU time that the check of the fields, rollback and validation add to one command at one replica. */
export async function measureCommands(scale: Scale): Promise<Table> {
  const [rounds, forMs] = scale === "quick" ? [1, 1] : [5, 500]
  const engines = [
    ["state machine", stateMachineOf, 64],
    ["state machine, rules 5", (actorClass: ActorClass) => stateMachineOf(actorClass, 5), 64],
    ["primary, single calls", primaryOf, 1],
    ["primary, batches of 64", primaryOf, 64],
  ] as const
  const rows = engines.flatMap(([name, engineOf, batchSize]) =>
    Object.entries(SIZES).map(([size, notes]): Row => {
      const cells = Object.entries(VARIANTS).map(([figure, variant]) => ({
        figure,
        time: timerOf(engineOf(classOf(variant, notes(scale === "quick" ? 0.01 : 1))), variant, batchSize),
        samples: new Array<number>(),
      }))
      for (let round = 0; round < rounds; round++)
        for (const cell of cells) cell.samples.push(cell.time(forMs))
      const figures = Object.fromEntries(cells.map(({ figure, samples }) => [figure, median(samples)]))
      return { name: `${name}: ${size}`, figures }
    }),
  )
  return {
    title: "Rollback and validation",
    settings: {
      measured: "CPU time per command on one actor, in this process, without network or disk",
      rounds: `${rounds} of ${forMs} ms, interleaved`,
    },
    columns: Object.keys(VARIANTS).map((title) => ({
      title,
      figure: title,
      format: (us) => `${us.toFixed(2)} µs`,
    })),
    rows,
  }
}

function timerOf(engine: Engine, { failEvery }: Variant, batchSize: number): (forMs: number) => number {
  const [good, bad] = [encode([{ amount: 1 }]), encode([{ amount: 0 }])]
  let executed = 0
  const argsOf = (_: unknown, i: number): Buffer =>
    failEvery !== undefined && (executed + i + 1) % failEvery === 0 ? bad : good
  return (forMs) => {
    const [before, cpu, untilMs] = [executed, process.cpuUsage(), performance.now() + forMs]
    do executed += engine(Array.from({ length: batchSize }, argsOf))
    while (performance.now() < untilMs)
    const { user, system } = process.cpuUsage(cpu)
    return (user + system) / (executed - before)
  }
}

function classOf({ isValidated, onError }: Variant, initial: unknown): ActorClass {
  @Replicated({ name: "Counter", mode: MODES["state machine"], ...(onError && { onError }) })
  class Counter {
    value = 0
    notes = structuredClone(initial)

    @Command({ args: isValidated === true ? [z.object({ amount: z.int().nonnegative() })] : undefined })
    add({ amount }: { amount: number }): number {
      this.value += amount
      const record = Array.isArray(this.notes) && this.notes[this.value % this.notes.length]
      if (typeof record === "object") record.cents += amount
      if (amount === 0) throw new ActorError("Nothing")
      return this.value
    }
  }
  return Counter
}

function stateMachineOf(actorClass: ActorClass, semantics?: number): Engine {
  const actors = new ActorTable({ definitions: defineActors([actorClass]), determinism: "guarded" })
  const [target, writer] = [actors.find("Counter", "add", semantics), new ByteWriter()]
  invariant(typeof target !== "string", "the counter is hosted")
  const position = { log: "log", seq: 1, index: 0, nowMs: 0, caller: "c", session: 1, number: 0 }
  return (batch) => {
    writer.reset()
    for (const args of batch) actors.execute(writer, target, { key: "a", ...sliceOf(args) }, position)
    return countExecuted(writer.view(), batch.length)
  }
}

function primaryOf(actorClass: ActorClass): Engine {
  const world = { clock: () => 0, random: () => 0, uuid: () => "", onUncaught: () => undefined }
  const executor = new Executor({ definitions: defineActors([actorClass]), ...world })
  let row: Uint8Array | undefined
  return (batch) => {
    const commands = batch.map((args) => ({ actor: 0, member: "add", args, trace: undefined }))
    const actors = [{ type: "Counter", key: "a", id: "a", row }]
    let count = 0
    executor.run(
      { token: 0, client: "crqhmv_1", session: 1, number: 0, room: 1e6, kind: "command", actors, commands },
      (done) => {
        row = done.rows[0] ?? row
        count = countExecuted(done.outcomes, batch.length)
      },
    )
    return count
  }
}

function countExecuted(outcomes: Uint8Array, count: number): number {
  return decodeOutcomes(outcomes, count).filter(({ _tag }) => _tag !== "Refused").length
}
