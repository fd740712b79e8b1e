import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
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
  restoreReceiver: ["restore last.backup --replace --group bank", () => ({ partitions: saved.partitions })],
  restore: ["restore last.backup --replace", () => ({ partitions: saved.partitions })],
} as const satisfies Record<string, Command>

const NAMES = Object.keys(COMMANDS) as Array<Name> // those are its keys
const RESTORES = ["restoreSender", "restoreReceiver", "restore"] as const
const SNAPSHOTS = ["sql", "export", "backup", "rescue"] as const
const INSPECTIONS = ["inspect", ...NAMES.slice(NAMES.indexOf("runs"), NAMES.indexOf("skip"))] as const

const OPERATIONS: Readonly<Record<string, Operation>> = {
  "a split that holds the messages": {
    begin: () => stopAt("Dividing the partitions", "apply", doubled),
    finish: "apply",
    refusals: [[/run lockstep apply/, ...SNAPSHOTS, "compact", "upgrade"]],
    whileRunning: [[/a split or a move .* is running.*wait for its end/s, "restoreSender"]],
  },
  "a split that has divided the group": {
    begin: () => stopAt("Starting the new partitions", "apply", doubled),
    finish: "apply",
    refusals: [[/run lockstep apply/, ...INSPECTIONS, ...SNAPSHOTS, "compact", "upgrade"]],
    whileRunning: [[/a split or a move .* is running.*wait for its end/s, "restoreReceiver"]],
  },
  "a move": {
    begin: () => stopAt(String.raw`"],\"since\":`, "apply", moved), // the first roster with a standby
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
    begin: () => stopAt("wait until the copy is complete", "backup stopped.backup"),
    finish: "channels resume",
    refusals: [],
    whileRunning: [[/wait for the backup to end/, "split"]],
  },
  "a restore": {
    begin: () => stopAt("Deleted the logs", COMMANDS.restore[0]),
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
const bank = new Deployed(sourceOf(0))
const { project, supervisor } = bank
let manifest: object
/** The project as it is, and as it was at the last backup. */
let [wanted, saved, cents] = [FIRST, FIRST, 0]

beforeAll(async () => {
  const { log } = await writeManifest(project)
  const replicas = [0, 1, 2, 3].map((i) => ({ name: `r${i}`, host: `127.0.0.${i + 1}`, zone: "abcd"[i] }))
  const groups = groupsOf({ ...FIRST, partitions: 32 }) // for the permissions
  manifest = await bank.render({
    log: { ...log, maxBytes: "8MiB" },
    replicas,
    links: [["shop", "bank"]],
    groups,
  })
  await want({})
  project.write("rows.csv", "key,note\na3,imported\n")
  supervisor.start()
  await succeed("apply")
  await audit()
  await succeed("backup first.backup")
}, 300_000)

afterAll(() => bank[Symbol.asyncDispose]())

it("the table has every command that reads or changes a running group", () => {
  const offline = ["init", "dev", "contract", "keys", "permissions", "build", "render"]
  const services = ["gateway", "truncate"]
  const crossed = ["doctor", ...Object.values(COMMANDS).map(([line]) => line.split(" ")[0])]
  expect(new Set([...offline, ...services, ...crossed])).toEqual(new Set(SUBCOMMANDS.map(({ name }) => name)))
})

describe.each(Object.entries(OPERATIONS))("during %s", { timeout: 400_000 }, (_, operation) => {
  let isUnfinished = false
  const begin = async (): Promise<Running> => {
    await succeed("backup last.backup")
    ;[saved, isUnfinished] = [wanted, true]
    return await operation.begin()
  }

  beforeAll(async () => {
    await want({ partitions: 1 })
    await succeed("restore first.backup --replace")
    await succeed("apply")
    cents = 2000
    const running = await begin()
    try {
      for (const [remedy, ...names] of operation.whileRunning)
        for (const name of names) await expectRefusal(name, remedy)
    } finally {
      await kill(running)
    }
  }, 400_000)

  it("doctor reports it", async () => {
    expect((await run("doctor")).text).toMatch(/Remedy: .*(lockstep (apply|upgrade|restore)|backup)/)
  })

  it.each(NAMES)("%s works, or refuses with the remedy", async (name) => {
    if (!isUnfinished) await kill(await begin())
    const [remedy] = operation.refusals.find((row) => row.includes(name)) ?? []
    if (remedy !== undefined) return await expectRefusal(name, remedy)
    const [line, effect]: Command = COMMANDS[name]
    if (typeof effect !== "function") return expect(await succeed(line)).toMatch(effect ?? "")
    isUnfinished = false
    await want(effect(wanted))
    await succeed(line)
    await audit(async () => {
      await succeed(operation.finish)
      await succeed("apply")
    }, name)
  })
})

function groupsOf({ partitions, voters }: Wanted) {
  return { bank: { partitions, replicas: ["r0", "r1", "r2"] }, shop: { partitions: 1, voters } }
}

async function want(change: Partial<Wanted>): Promise<void> {
  wanted = { ...wanted, ...change }
  await writeManifest(project, { ...manifest, groups: groupsOf(wanted) })
  project.write("actors.js", sourceOf(wanted.build))
}

function argumentsOf(line: string): ReadonlyArray<string> {
  return [...line.split(" "), "--manifest=lockstep.yaml"]
}

async function run(line: string) {
  using running = project.start(...argumentsOf(line))
  running.child.stderr.on("data", (text: string) => void bank.obey(text))
  const { code, stdout, stderr } = await running.ended
  return { code, text: stdout + stderr }
}

async function succeed(line: string): Promise<string> {
  const { code, text } = await run(line)
  // A restore leaves the old files, which a compaction lists.
  const isCompacted = code === 4 && text.match(/^ {2}.*/gm)?.every((one) => one.includes("only an operator"))
  expect(code === 0 || isCompacted, `lockstep ${line}\n${text}`).toBe(true)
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

/** Pays 20 accounts, and checks that no payment is missing. A restored sender pays before the repair, as its timers would. */
async function audit(repair = async () => {}, after?: Name): Promise<void> {
  const pay = () => succeed("call Payroll march pay")
  const paysFirst = after === "restoreSender" && (await run("status")).code === 0
  for (const step of paysFirst ? [pay, repair] : [repair, pay]) await step()
  cents += 2000
  await vi.waitFor(async () => expect((await run(SUM)).text).toMatch(new RegExp(`^${cents}\\b`, "m")), SLOW)
  await vi.waitFor(
    async () => expect(await succeed("status --json")).not.toContain('"health":"degraded"'),
    SLOW,
  )
}

async function stopAt(text: string, line: string, change = (_: Wanted) => ({})): Promise<Running> {
  await want(change(wanted))
  const running = project.startSignalled([text, "SIGSTOP"], ...argumentsOf(line))
  await vi.waitFor(() => expect(running.output.stderr).toContain("SIGSTOP"), SLOW)
  return running
}

/** Only the first replica is restarted. */
async function stopUpgrade(): Promise<Running> {
  await want(rebuilt(wanted))
  const running = project.start(...argumentsOf(UPGRADE))
  await vi.waitFor(() => expect(running.output.stderr).toContain("Restart"), SLOW)
  await bank.obey(running.output.stderr)
  await vi.waitFor(() => expect(running.output.stdout).toContain("restart"), SLOW)
  return running
}

async function kill({ child, ended }: Running): Promise<void> {
  child.kill("SIGKILL")
  await ended
}
