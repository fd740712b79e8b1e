import { appendFileSync, rmSync } from "node:fs"
import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import type { DoctorCheckResult } from "../src/doctor/finding.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

const SOURCE = `import { ActorError, Command, primaryBackup, Query, Replicated, stateMachine, Workflow } from "lockstep"
function define(Class, options) {
  for (const name of Object.getOwnPropertyNames(Class.prototype).filter((one) => one !== "constructor"))
    (name === "read" ? Query : name === "book" ? Workflow : Command)()(Class.prototype, name, Object.getOwnPropertyDescriptor(Class.prototype, name))
  Replicated({ name: Class.name, version: 1, messaging: true, ...options })(Class)
  return Class
}
class Till {
  notes = []
  isOpen = false
  isRefunding = false
  add(note) {
    if (note.startsWith("late") && !this.isOpen) throw new ActorError("Closed", { note })
    this.notes.push(note)
  }
  refund() {
    if (!this.isRefunding) throw new ActorError("NoRefunds")
    this.notes.pop()
  }
  allowRefunds() { this.isRefunding = true }
  open() { this.isOpen = true }
  read() { return this.notes }
}
class Order {
  pay(note, context) { context.send(Till, "till").add(note) }
  *book(context) {
    const till = context.actor(Till, "bookings")
    yield* till.add("booked")
    context.undo(till.refund())
    context.undo(context.run("apologise", () => { throw new ActorError("NoMail") }))
    yield* context.run("confirm", () => process.env.LOCKSTEP_REPLICA ?? process.exit(9))
    yield* context.sleep("30 days")
  }
}
export const actors = [
  define(Order, { group: "shop", mode: stateMachine({ faults: 1, faultModel: "byzantine" }) }),
  define(Till, { mode: primaryBackup({ replication: "synchronous" }) }),
]
`

const UNITS = ["n0", "n1", "n2"]
  .map((name) => `server-${name}`)
  .concat(["r0", "r1", "r2"].map((name) => `replica-${name}`))
const POLL = { timeout: 90_000, interval: 200 }

let bank: Deployed
let caller: Awaited<ReturnType<typeof connectCaller>>

async function connectCaller() {
  const {
    actors: [Order, Till],
  }: {
    actors: [
      ActorClass & (new () => { pay(note: string): void }),
      ActorClass & (new () => { open(): void; read(): Array<string> }),
    ]
  } = await import(pathToFileURL(bank.project.path("old/actors.js")).href)
  const operator = operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")))
  const keyFile = bank.project.path("keys/caller-shop.key")
  const client = await connect({ ...operator, keyFile, group: "bank", limits: { deadlineMs: 60_000 } })
  return { client, order: client.actor(Order, "order"), till: client.actor(Till, "till") }
}

const expectNotes = (...notes: ReadonlyArray<string>) =>
  expect.poll(() => caller.till.read(), POLL).toEqual(notes)
const run = (line: string) => bank.project.run(...line.split(" "))
const succeed = (line: string) => bank.succeed(...line.split(" "))

async function checksOfDoctor(): Promise<Record<string, DoctorCheckResult>> {
  const checks: ReadonlyArray<DoctorCheckResult> = JSON.parse((await run("doctor --json")).stdout)
  return Object.fromEntries(checks.map((one) => [one.check, one]))
}

beforeAll(async () => {
  bank = new Deployed(SOURCE)
  await bank.render({ links: [["shop", "bank"]] })
  bank.supervisor.start()
  await bank.succeed("apply")
  caller = await connectCaller()
}, 180_000)

afterAll(async () => {
  await caller.client.close()
  await bank[Symbol.asyncDispose]()
})

describe("the channels of two signed groups", () => {
  it("hold messages during a pause, and deliver them afterwards", async () => {
    expect(await succeed("channels pause --group bank")).toContain("bank: paused")
    await caller.order.pay("one")
    expect(await succeed("channels")).toMatch(/shop\/0 +bank\/0 +1 +0 +paused, behind by 1 batch\n/)
    expect(await succeed("channels resume")).toMatch(/bank: resumed/)
    await expectNotes("one")
  })

  it("report different histories after the sender alone has gone back to an earlier backup", async () => {
    await succeed("backup early.backup --group shop")
    for (const note of ["late \u001B[2J\u202E", "late too", "two"]) await caller.order.pay(note)
    await expectNotes("one", "two")
    await succeed("backup late.backup --group bank")
    await caller.client.close()
    await Promise.all(UNITS.map((unit) => bank.supervisor.stop(unit, "SIGKILL")))
    for (const unit of UNITS) rmSync(bank.project.path(`data/bank/${unit}`), { recursive: true })
    bank.supervisor.start()
    await Promise.all([succeed("restore early.backup"), succeed("restore late.backup")])
    caller = await connectCaller()
    await caller.order.pay("three") // in a second batch 2
    const { code, stdout } = await run("channels --json")
    expect([code, JSON.parse(stdout)]).toMatchObject([
      1,
      [{ from: "shop/0", to: "bank/0", state: "histories differ", sent: 2, received: 4 }],
    ])
  })

  it("keep dead letters through a restore, and print their text harmlessly", async () => {
    const text = await succeed("dead-letters --to Till.add --code Closed --since 1h")
    expect(text).toContain('from       shop:Order("order")\n  to         Till("till").add')
    expect(text).toContain(String.raw`arguments  [ 'late \x1B[2J\u202e' ]`)
    expect(text).toContain('error      Closed: {"note":"late too"}')
    expect(text).not.toMatch(/[^\n -~]/)
  })

  it("execute a retried dead letter once, and forget a dropped one", async () => {
    const { stdout, stderr } = await run("dead-letters --json --limit 1")
    const { id }: { id: string } = JSON.parse(stdout)
    expect(stderr).toContain(`--after ${id}`)
    expect(await succeed(`dead-letters drop ${id}`)).toBe("bank/0: dropped 1 dead letter\n")
    expect(await run(`dead-letters retry ${id}`)).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("no dead letter"),
    })
    await caller.till.open()
    expect(await succeed("dead-letters retry --all --from shop")).toContain("bank/0: retried 1 dead letter\n")
    await expectNotes("one", "two", "late too")
  })

  it("stall instead of taking the restored sender's message for a duplicate, and say so", async () => {
    const stalls = (): number =>
      UNITS.filter((unit) => bank.supervisor.output[unit]?.includes("channel-stalled")).length
    await expect.poll(stalls, POLL).toBe(3)
    const [checks, status] = await Promise.all([checksOfDoctor(), succeed("status")])
    expect(checks).toMatchObject({
      links: { result: "ok" },
      channels: {
        result: "failed",
        findings: [{ found: "group shop: partition 0 has 1 stalled channel, to bank/0" }],
      },
      backlog: { result: "ok" },
      "dead letters": { result: "ok" },
    })
    expect(status).toContain("shop: degraded\n  partition 0 has 1 stalled channel, to bank/0")
  })

  it("go on after a reset, and execute nothing twice", async () => {
    const plan = await succeed("channels reset shop bank/0 --dry-run")
    expect(plan).toContain("Orphaned: the receiver has executed batches 2 to 4")
    expect(await caller.till.read()).toEqual(["one", "two", "late too"])
    expect(await succeed("channels reset shop/0 bank")).toContain("The channel was reset.")
    await caller.order.pay("four")
    await expectNotes("one", "two", "late too", "three", "four")
    expect(await succeed("channels reset shop bank")).toContain("Nothing was changed.")
  })

  it("go on when apply turns placement tags on, and their links learn of that", async () => {
    appendFileSync(bank.project.path("lockstep.yaml"), "tags: true\n")
    expect(await succeed("apply")).toMatch(/bank: turn placement tags on[^]*shop: link to bank/)
    expect(await succeed("apply")).toBe("")
    await caller.order.pay("five")
    await expect.poll(() => caller.till.read(), POLL).toContain("five")
  })
})

describe("the runs of a signed group", () => {
  const call = (line: string) => succeed(`call ${line} --manifest lockstep.yaml --json`)
  const book = async (key: string): Promise<string> => JSON.parse(await call(`Order ${key} book`)).result
  let [first, second] = ["", ""]

  it("call a linked primary, and are listed and shown harmlessly", async () => {
    ;[first, second] = await Promise.all([book("first"), book("\u001B[2J")])
    for (const id of [first, second])
      await expect.poll(() => succeed(`runs show ${id}`), POLL).toContain("waits for  step 3: sleep\n")
    const [all, one] = await Promise.all([
      succeed("runs --state open --workflow Order.book"),
      succeed("runs --key first --json"),
    ])
    expect(all).toContain(String.raw`Order("\u001b[2J").book`)
    expect(JSON.parse(one)).toMatchObject({ id: first, state: "running" })
  })

  it("block an upgrade that changes a recorded step, but not one that branches on the version", async () => {
    const [step, other] = ['till.add("booked")', "till.open()"]
    expect(await bank.upgrade(SOURCE.replace(step, other), "--dry-run").ended).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(`${first} .*\n +step 1: the history has the call .*add, but .*open`),
    })
    const versioned = SOURCE.replace(step, `(context.version < 2 ? ${step} : ${other})`).replace(
      "? Workflow",
      "? () => Workflow({ version: 2 })",
    )
    expect(await bank.upgrade(versioned, "--dry-run").ended).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/2 open runs replayed, 0 do not match[^]*Order.book: 0 of 2 differ/),
    })
    bank.project.write("actors.js", SOURCE)
  })

  it("are terminated without compensations, and cancelled with them", async () => {
    const [terminated] = await Promise.all([
      succeed(`runs terminate ${second}`),
      succeed(`runs cancel ${first} --manifest lockstep.yaml`),
    ])
    expect(terminated).toMatch(/state +terminated\n[^]*sleep +abandoned\n$/)
    expect(await run(`runs result ${first}`)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("Cancelled"),
    })
    const [letters] = await Promise.all([
      succeed("dead-letters --group shop"),
      call("Till bookings allowRefunds"),
    ])
    expect(letters.match(/\(compensation\)\n +run +\S+/g)).toEqual(
      Array(2).fill(expect.stringContaining(first)),
    )
    expect(await run("dead-letters retry --all --group shop")).toMatchObject({
      stdout: expect.stringContaining("retried 1 dead letter"),
      stderr: expect.stringContaining("their letters hold no call to send"),
    })
    await expect
      .poll(async () => JSON.parse(await call("Till bookings read")).result, POLL)
      .toEqual(["booked"])
  })
})
