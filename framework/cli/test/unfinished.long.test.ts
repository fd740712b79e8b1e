import { afterAll, describe, expect, it, vi } from "vitest"
import { SUBCOMMANDS } from "../src/subcommands.ts"
import { Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

/** A command line, and either a text that it must print or its change of the project. */
type Command = readonly [line: string, effect?: RegExp | ((wanted: Wanted) => Partial<Wanted>)]

interface Operation {
  /** Returns the operation's process, which makes no further progress. */
  readonly begin: () => Promise<Running>
  readonly finish: string
  /** The commands that refuse, by their remedies. All others must work. */
  readonly refusals: ReadonlyArray<readonly [remedy: RegExp, ...commands: Array<Name>]>
  /** Further refusals, until its process is killed. */
  readonly whileRunning: Operation["refusals"]
}

type Name = keyof typeof COMMANDS
type Running = ReturnType<Deployed["project"]["start"]>
type Wanted = typeof FIRST

const FIRST = { partitions: 1, voters: 3, build: 0 }
const UPGRADE = "upgrade --watch 0 --min-calls 0"
const SUM = "sql --csv select(sum(cents))from(Account)"
const PAY = "call Payroll march pay"
const doubled = ({ partitions }: Wanted) => ({ partitions: 2 * partitions })
const moved = ({ voters }: Wanted) => ({ voters: 7 - voters })
const rebuilt = ({ build }: Wanted) => ({ build: build + 1 })

// Account a3 moves in the first split.
const COMMANDS = {
  status: ["status"],
  call: ["call Account a3 wait"],
  actors: ["actors Account", /a3\b/],
  edit: ["edit Account a3 note=edited"],
  inspect: ["inspect Account a3", /edited/],
  import: ["import rows.csv --class Account --only note --overwrite"],
  runs: ["runs --state open", /a3/],
  resume: ["runs resume --workflow Account"],
  cancel: ["runs cancel --workflow Account"],
  restart: ["runs restart --workflow Account"],
  terminate: ["runs terminate --workflow Account"],
  channels: ["channels", /shop\/\d +bank\/0/],
  limits: ["channels limits hops=500"],
  reset: ["channels reset shop bank"],
  pause: ["channels pause"],
  unpause: ["channels resume"],
  letters: ["dead-letters"],
  retry: ["dead-letters retry --all"],
  drop: ["dead-letters drop --all"],
  skip: ["skip --lift"],
  sql: [SUM, /000/],
  export: ["export", /imported/],
  backup: ["backup other.backup"],
  rescue: ["rescue"],
  compact: ["compact --group bank"],
  split: ["apply", doubled],
  move: ["apply", moved],
  upgrade: [UPGRADE, rebuilt],
  restoreSender: ["restore last.backup --replace --group shop", () => ({})],
  restoreReceiver: ["restore last.backup --replace --group bank", () => ({ partitions: 1 })],
  restore: ["restore last.backup --replace", () => ({ partitions: 1 })],
} as const satisfies Record<string, Command>

const NAMES = Object.keys(COMMANDS) as Array<Name> // those are its keys
const RESTORES = ["restoreSender", "restoreReceiver", "restore"] as const
const SNAPSHOTS = ["sql", "export", "backup", "rescue"] as const
const INSPECTIONS = ["inspect", ...NAMES.slice(NAMES.indexOf("runs"), NAMES.indexOf("skip"))] as const

const OPERATIONS: Readonly<Record<string, Operation>> = {
  "a split that holds the messages": {
    begin: () => stopAt(["Holding", "PUB cmd.shop.0.operator", "PUB"], "apply", doubled),
    finish: "apply",
    refusals: [[/run lockstep apply/, ...SNAPSHOTS, "compact", "upgrade"]],
    whileRunning: [[/a split or a move .* is running.*wait for its end/s, "restoreSender"]],
  },
  "a split that has divided the group": {
    begin: () => stopAt(["Holding", "STREAM.UPDATE.LOG_bank_0"], "apply", doubled), // the new count in the metadata
    finish: "apply",
    refusals: [[/run lockstep apply/, ...INSPECTIONS, ...SNAPSHOTS, "compact", "upgrade"]],
    whileRunning: [[/a split or a move .* is running.*wait for its end/s, "restoreReceiver"]],
  },
  "a move": {
    begin: () => stopAt([String.raw`"],\"since\":`, "PUB"], "apply", moved), // the first roster with a standby
    finish: "apply",
    refusals: [],
    whileRunning: [[/a split or a move .* is running.*wait for its end/s, "restore"]],
  },
  "an upgrade": {
    begin: stopUpgrade,
    finish: UPGRADE,
    refusals: [
      [/run lockstep upgrade/, "split"],
      [/until the upgrade is finished/, "compact"],
    ],
    whileRunning: [[/wait for the upgrade to end/, "split", "move", "restore"]],
  },
  "a backup": {
    begin: () => stopAt(["wait until the copy is complete"], "backup stopped.backup"),
    finish: "channels resume",
    refusals: [],
    whileRunning: [[/wait for the backup to end/, "split"]],
  },
  "a restore": {
    begin: () => stopAt(["Deleted the logs"], COMMANDS.restore[0]),
    finish: COMMANDS.restore[0],
    refusals: [
      [/if it was interrupted, run it again/, ...NAMES.filter((name) => !name.startsWith("restore"))],
    ],
    whileRunning: [[/a restore .* is running.*wait for its end/s, ...RESTORES]],
  },
}

const sourceOf = (
  build: number,
) => `import { Command, primaryBackup, Replicated, stateMachine, Workflow } from "lockstep"
class Account {
  cents = 0
  note = ""
  credit() { this.cents += 100; return "build ${build}".slice(0, 5) }
  *wait(context) { yield* context.sleep(3_600_000) }
}
class Payroll {
  pay(context) { for (let i = 0; i < 20; i++) context.send(Account, "a" + i).credit() }
}
for (const [decorator, { prototype }, name] of [[Command, Account, "credit"], [Workflow, Account, "wait"], [Command, Payroll, "pay"]])
  decorator()(prototype, name, Object.getOwnPropertyDescriptor(prototype, name))
Replicated({ name: "Account", version: 1, messaging: true, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Account)
Replicated({ name: "Payroll", version: 1, messaging: true, group: "shop", mode: primaryBackup({ replication: "synchronous" }) })(Payroll)
export const actors = [Account, Payroll]
`

const SLOW = { timeout: 120_000, interval: 200 }
let bank: Deployed
let manifest: object
let wanted = FIRST

afterAll(() => bank?.[Symbol.asyncDispose]())

it("the table has every command that reads or changes a running group", () => {
  const offline = ["init", "dev", "contract", "keys", "permissions", "build", "render"]
  const services = ["gateway", "truncate"]
  const crossed = ["doctor", ...Object.values(COMMANDS).map(([line]) => line.split(" ")[0])]
  expect(new Set([...offline, ...services, ...crossed])).toEqual(new Set(SUBCOMMANDS.map(({ name }) => name)))
})

describe.each(Object.entries(OPERATIONS))("during %s", { timeout: 600_000 }, (title, operation) => {
  // Only a split ties the linked groups together.
  const crossed = NAMES.filter((name) => title.includes("split") || !/^restore./.test(name))
  let isUnfinished = false
  const begin = async (): Promise<Running> => {
    await deploy()
    isUnfinished = true
    return await operation.begin()
  }

  it("some commands refuse while it runs, and it is reported after a kill", async () => {
    using running = await begin()
    for (const [remedy, ...names] of operation.whileRunning)
      for (const name of names) await expectRefusal(name, remedy)
    await kill(running)
    const report = await run(title === "a backup" ? "channels" : "doctor")
    expect(report.text).toMatch(/Remedy: .*lockstep (apply|upgrade|restore)|paused by backup/)
  })

  it.each(crossed)("%s works, or refuses with the remedy", async (name) => {
    if (!isUnfinished) await kill(await begin())
    const [remedy] = operation.refusals.find((row) => row.includes(name)) ?? []
    if (remedy !== undefined) return await expectRefusal(name, remedy)
    const [line, effect]: Command = COMMANDS[name]
    isUnfinished = typeof effect !== "function"
    if (typeof effect === "function") await want(effect(wanted))
    expect(await succeed(line)).toMatch(effect instanceof RegExp ? effect : "")
    if (isUnfinished) return
    // A restored sender pays before the repair, as its timers would.
    const paysFirst = name === "restoreSender"
    if (paysFirst) await succeed(PAY)
    for (const step of new Set([operation.finish, "apply"])) if (step !== line) await succeed(step)
    if (!paysFirst) await succeed(PAY)
    await expectTotal(4000)
    await vi.waitFor(
      async () => expect((await run("status")).text).toMatch(/bank: healthy.*shop: healthy/s),
      SLOW,
    )
  })
})

/** Starts a new project, makes one payment, and backs that up. */
async function deploy(): Promise<void> {
  await bank?.[Symbol.asyncDispose]()
  bank = new Deployed(sourceOf(0))
  const { log } = await writeManifest(bank.project)
  manifest = await bank.render({
    log: { ...log, maxBytes: "16MiB" },
    replicas: [0, 1, 2, 3].map((i) => ({ name: `r${i}`, host: `127.0.0.${i + 1}`, zone: "abcd"[i] })),
    links: [["shop", "bank"]],
    groups: groupsOf({ ...FIRST, partitions: 4 }), // for the permissions
  })
  await want(FIRST)
  bank.project.write("rows.csv", "key,note\na3,imported\n")
  bank.supervisor.start()
  for (const line of ["apply", PAY]) await succeed(line)
  await expectTotal(2000)
  await succeed("backup last.backup")
}

function groupsOf({ partitions, voters }: Wanted) {
  return { bank: { partitions, replicas: ["r0", "r1", "r2"] }, shop: { partitions: 1, voters } }
}

async function want(change: Partial<Wanted>): Promise<void> {
  wanted = { ...wanted, ...change }
  await writeManifest(bank.project, { ...manifest, groups: groupsOf(wanted) })
  bank.project.write("actors.js", sourceOf(wanted.build))
}

function argumentsOf(line: string): ReadonlyArray<string> {
  return [...line.split(" "), "--manifest=lockstep.yaml"]
}

async function run(line: string) {
  using running = bank.project.start(...argumentsOf(line))
  running.child.stderr.on("data", (text: string) => void bank.obey(text))
  const { code, stdout, stderr } = await running.ended
  return { code, text: stdout + stderr }
}

async function succeed(line: string): Promise<string> {
  const { code, text } = await run(line)
  expect(code, `lockstep ${line}\n${text}`).toBe(0)
  return text
}

async function expectRefusal(name: Name, remedy: RegExp): Promise<void> {
  const [before, [line, effect]]: [Wanted, Command] = [wanted, COMMANDS[name]]
  if (typeof effect === "function") await want(effect(wanted))
  const { code, text } = await run(line)
  await want(before)
  expect(code, `lockstep ${line}\n${text}`).not.toBe(0)
  expect(text).toMatch(remedy)
}

function expectTotal(cents: number): Promise<void> {
  return vi.waitFor(async () => expect((await run(SUM)).text).toContain(`\n${cents}\n`), SLOW)
}

/** A last "PUB" waits for the next request, because the data before it may not have left the process. */
async function stopAt(
  texts: Array<string>,
  line: string,
  change?: typeof moved | typeof doubled,
): Promise<Running> {
  await want(change?.(wanted) ?? {})
  const running = bank.project.startSignalled([...texts, "SIGSTOP"], ...argumentsOf(line))
  await vi.waitFor(() => expect(running.output.stderr).toContain("SIGSTOP"), SLOW)
  return running
}

/** Only the first replica is restarted. */
async function stopUpgrade(): Promise<Running> {
  await want(rebuilt(wanted))
  const running = bank.project.start(...argumentsOf(UPGRADE))
  await vi.waitFor(() => expect(running.output.stderr).toContain("Restart"), SLOW)
  await bank.obey(running.output.stderr)
  await vi.waitFor(() => expect(running.output.stdout).toContain("restart"), SLOW)
  return running
}

async function kill({ child, ended }: Running): Promise<void> {
  child.kill("SIGKILL")
  await ended
}
