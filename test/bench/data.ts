import { execFile } from "node:child_process"
import { writeFile } from "node:fs/promises"
import { dirname, join } from "node:path"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import { type ActorClass, connect } from "lockstep"
import { callAll } from "./callers.ts"
import { type DeployedGroup, startDeployedGroup } from "./deployed-group.ts"
import type { Scale } from "./scale.ts"
import { bytes, count, microseconds, ratio, type Row, type Table } from "./table.ts"

const OPEN = 4096
/** With no limit, V8 lets the heap of a longer run grow, whatever the program holds. */
const HEAP_MB = 96
const SOURCE = `import { Command, Replicated, stateMachine } from "lockstep"
export class Account {
  owner = ""
  balance = 0
  tags = []
  open(owner, balance, tags) { this.owner = owner; this.balance = balance; this.tags = tags }
}
Command()(Account.prototype, "open", Object.getOwnPropertyDescriptor(Account.prototype, "open"))
Replicated({ name: "Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Account)
export const actors = [Account]`

const COMMANDS = {
  import: ["import", "in.jsonl"],
  export: ["export", "--out", "out.jsonl"],
  "sql, top 10": ["sql", "select key, balance from Account order by balance desc limit 10"],
}

/** Compares an import with calls that create the same actors, and measures the commands at two sizes. */
export async function measureData(scale: Scale): Promise<Table> {
  const rows: Array<Row> = []
  for (const actors of scale === "quick" ? [1000] : [100_000, 1_000_000]) {
    const callsS = await createByCalls(actors)
    const add = (name: string, figures: { readonly seconds: number }): number =>
      rows.push({
        name: `${count(actors)}: ${name}`,
        figures: { ...figures, perSecond: actors / figures.seconds, ratio: callsS / figures.seconds },
      })
    add("batched calls", { seconds: callsS })
    await using group = await startDeployedGroup(SOURCE)
    await writeFile(join(folderOf(group), "in.jsonl"), linesOf(actors))
    for (const [name, args] of Object.entries(COMMANDS)) add(name, await run(group, args, actors))
  }
  return {
    title: "Import and export",
    settings: {
      group:
        "deployed: signed, TLS, three copies of the log, three voters; a new one for the calls and for the import",
      calls: `one connected client, ${count(OPEN)} calls open`,
      commands: `from the start of the process to its exit, with ${HEAP_MB} MB of heap`,
    },
    columns: [
      { title: "seconds", figure: "seconds", format: ratio },
      { title: "actors/s", figure: "perSecond", format: count },
      { title: "× calls", figure: "ratio", format: ratio },
      { title: "own CPU per actor", figure: "cpuUs", format: microseconds },
      { title: "peak RSS", figure: "peakRssBytes", format: bytes },
    ],
    rows,
  }
}

const stateOf = (index: number) => ({
  owner: `Customer ${index}`,
  balance: (index * 7919) % 100_000,
  tags: ["retail"],
})
const folderOf = ({ module }: DeployedGroup): string => dirname(fileURLToPath(module))

async function createByCalls(actors: number): Promise<number> {
  await using group = await startDeployedGroup(SOURCE)
  const {
    Account,
  }: { Account: ActorClass<{ open(owner: string, balance: number, tags: Array<string>): void }> } =
    await import(group.module)
  await using client = await connect({ ...group.caller, limits: { deadlineMs: 600_000 } })
  const startMs = performance.now()
  await callAll({ calls: actors, open: OPEN }, (index) => {
    const { owner, balance, tags } = stateOf(index)
    return client.actor(Account, `account-${index}`).open(owner, balance, tags)
  })
  return (performance.now() - startMs) / 1000
}

function* linesOf(actors: number): Generator<string> {
  const lineOf = (index: number): string =>
    `${JSON.stringify({ class: "Account", key: `account-${index}`, version: 1, state: stateOf(index) })}\n`
  for (let first = 0; first < actors; first += 1000)
    yield Array.from({ length: 1000 }, (_, i) => lineOf(first + i)).join("")
}

/** Prints the process's memory figures and CPU time at its exit. `maxRSS` would include the parent's memory at the fork. */
const PROBE = `data:text/javascript,import fs from "node:fs";process.on("exit",()=>fs.writeSync(2,fs.readFileSync("/proc/self/status")+JSON.stringify(process.cpuUsage())))`

async function run(group: DeployedGroup, args: ReadonlyArray<string>, actors: number) {
  const startMs = performance.now()
  const program = [
    `--max-old-space-size=${HEAP_MB}`,
    "--max-semi-space-size=16",
    "--import",
    PROBE,
    "node_modules/lockstep/dist/cli.js",
    ...args,
  ]
  const { stderr } = await promisify(execFile)(process.execPath, program, { cwd: folderOf(group) })
  const [, user, system] = /"user":(\d+),"system":(\d+)/.exec(stderr) ?? []
  return {
    cpuUs: (Number(user) + Number(system)) / actors,
    seconds: (performance.now() - startMs) / 1000,
    peakRssBytes: 1024 * Number(/VmHWM:\s*(\d+)/.exec(stderr)?.[1]),
  }
}
