import { once } from "node:events"
import { readdirSync, readFileSync } from "node:fs"
import { type Connection, openConnection } from "@lockstep/nats"
import { changeOutbox, readOutboxes } from "@lockstep/operator"
import { connectDynamic, type DynamicClient } from "@lockstep/runtime/dynamic"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { verifyArchive } from "../src/backup/archive.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const deployed = new Deployed()
const { project, supervisor } = deployed
const POLL = { timeout: 60_000, interval: 100 }

/** An order in group `bank` charges a card in group `billing`, in a child run. Each waits for `confirm`. */
function sourceOf({ actors = "Order, Card", firstStep = "" } = {}): string {
  return `import { appendFileSync } from "node:fs"
import * as lockstep from "lockstep"
console.log("the classes print")
if (process.argv.includes("frozen.backup")) {
  const write = process.stderr.write.bind(process.stderr)
  process.stderr.write = (text, done) => (write(text, done), text.includes("wait until") && process.kill(process.pid, "SIGSTOP"))
}
function define(type, group, workflow) {
  const mark = (kind, name) => kind()(type.prototype, name, Object.getOwnPropertyDescriptor(type.prototype, name))
  mark(lockstep.Command, "confirm")
  mark(() => lockstep.Workflow({ onFailure: "fail" }), workflow)
  lockstep.Replicated({ name: type.name, group, version: 1, messaging: true, mode: lockstep.stateMachine({ faults: 0, faultModel: "crash" }) })(type)
  return type
}
class Card {
  count = 0
  confirm() { return ++this.count }
  *charge(context) {
    yield* context.run("charge", ({ id }) => appendFileSync(${JSON.stringify(project.path("charges"))}, context.key + " " + id + "\\n"))
    yield* context.until(() => this.count > 0)
    return "paid"
  }
}
class Order {
  count = 0
  confirm() { return ++this.count }
  *checkout(context) {
    ${firstStep}
    yield* context.until(() => this.count > 0)
    return yield* context.actor(Card, context.key).charge()
  }
}
class Later { confirm() {} *wait(context) {} }
define(Card, "billing", "charge"), define(Order, "bank", "checkout"), define(Later, "later", "wait")
export const actors = [${actors}]
`
}

let settings: object
let operator: Connection

const login = () => operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml")))

async function caller(): Promise<DynamicClient> {
  return await connectDynamic({ ...login(), group: "bank", keyFile: project.path("keys/caller-shop.key") })
}

/** Runs a command on a machine that has other classes, and no links in its manifest. */
function runWith(source: string, ...args: ReadonlyArray<string>) {
  project.write("other.js", source)
  project.write("other.yaml", JSON.stringify({ ...settings, actors: "other.js", links: [] }))
  return project.run(...args, "--manifest", "other.yaml")
}

/** Starts a backup, which freezes itself once it has paused the channels. */
async function frozenBackup() {
  const backup = project.start("backup", "frozen.backup")
  await once(backup.child.stderr, "data")
  return { ...backup, thaw: () => (backup.child.kill("SIGCONT"), backup.ended) }
}

/** Waits until the group keeps no batch that it could send again. */
async function untilAcknowledged(group: string): Promise<void> {
  const channels = async () =>
    (await readOutboxes(operator, { group })).flatMap(({ reports }) => reports[0]?.outbound ?? [])
  await expect
    .poll(async () => (await channels()).filter(({ last, trimmed }) => last.number > trimmed.number), POLL)
    .toEqual([])
}

function chargesOf(key: string): ReadonlyArray<string> {
  return readFileSync(project.path("charges"), "utf8")
    .split("\n")
    .filter((line) => line.startsWith(`${key} `))
}

beforeAll(async () => {
  project.write("actors.js", sourceOf())
  project.write("charges", "")
  const { log, replicas } = await writeManifest(project)
  settings = await deployed.render({
    log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
    replicas: replicas.slice(0, 1),
    partitions: 2,
    links: [["bank", "billing"]],
  })
  supervisor.start("server-n0", "replica-r0", "truncation")
  await deployed.succeed("apply")
  operator = await openConnection({ ...login(), name: "test" })
}, 180_000)

afterAll(async () => {
  await operator?.close()
  await deployed[Symbol.asyncDispose]()
})

describe("two linked groups with runs", { timeout: 300_000 }, () => {
  it("are both covered by commands on a machine whose classes lack one", async () => {
    await using client = await caller()
    await client.call("Card", "kept", "confirm")
    expect(
      await runWith(sourceOf({ actors: "Order, Later" }), "backup", "--to", "nightly", "--keep", "1"),
    ).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("leaves out group later, which has not been created yet"),
    })
    const { groups } = await verifyArchive(
      project.path(`nightly/${readdirSync(project.path("nightly")).join()}`),
    )
    expect(groups).toMatchObject([
      { group: "bank", messaging: true },
      { group: "billing", messaging: true },
    ])
    const older = sourceOf({ actors: "Order" })
    expect((await runWith(older, "doctor")).stdout).toMatch(
      /warning +groups\n.*group billing.*ok +backups\n.*group billing is \d+ minutes? old/s,
    )
    expect((await runWith(older, "status")).stdout).toContain("billing")
    expect(await runWith(older, "upgrade", "--dry-run", "--watch", "0", "--min-calls", "0")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("removes the class Card, but group billing still has 1 actor"),
    })
  })

  it("are backed up while other commands run, but not if a message gets through", async () => {
    await using client = await caller()
    const starting = frozenBackup()
    using first = await frozenBackup()
    using second = await starting
    await client.call("Order", "held", "confirm")
    await client.call("Order", "held", "checkout")
    await changeOutbox(operator, { group: "billing", change: { _tag: "Drop", letters: [] } })
    expect(await first.thaw()).toMatchObject({ code: 0 })
    expect(await deployed.succeed("channels")).toMatch(
      new RegExp(`paused by backup \\w+ \\(process ${second.child.pid} on [^)]*\\)\\.`),
    )
    expect(chargesOf("held")).toEqual([])
    await deployed.succeed("channels", "resume")
    await expect.poll(() => chargesOf("held"), POLL).toHaveLength(1)
    expect(await second.thaw()).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("has moved during the backup"),
    })
  })

  it("stream a backup to a restore, which warns of the runs that its code cannot continue", async () => {
    using closed = project.start("backup", "-")
    closed.child.stdout.destroy()
    using backup = project.start("backup", "-")
    backup.child.stdout.setEncoding("latin1")
    expect(await closed.ended).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("the archive is incomplete"),
    })
    const { stdout } = await backup.ended
    project.write("other.js", sourceOf({ firstStep: "yield* context.sleep(1)" }))
    using restore = project.start("restore", "-", "--replace", "--dry-run", "--manifest", "other.yaml")
    restore.child.stdin.end(stdout, "latin1")
    expect(await restore.ended).toMatchObject({
      code: 0,
      stderr: expect.stringMatching(
        /cannot continue 1 open run of group bank.*\n.*Order\.checkout of "held"\n.*step 1.*\nDry run/,
      ),
    })
  })

  it("go back one at a time, keep the ids of effects, and fail only the calls that were given up", async () => {
    const checkout = async (client: DynamicClient, key: string) =>
      String((await client.call("Order", key, "checkout")).result)
    const confirm = async (client: DynamicClient, key: string, charges: number) => {
      await client.call("Order", key, "confirm")
      await expect.poll(() => chargesOf(key), POLL).toHaveLength(charges)
    }
    const goBack = (group: string) =>
      deployed.succeed("restore", "night.backup", "--group", group, "--replace")
    const reset = (from: string, to: string) =>
      deployed.succeed("channels", "reset", from, to, "--timeout", "60")
    await using before = await caller()
    const [saved, lost] = [await checkout(before, "saved"), await checkout(before, "lost")]
    await confirm(before, "saved", 1)
    await deployed.succeed("backup", "night.backup")
    await confirm(before, "lost", 1)
    await untilAcknowledged("bank")

    await goBack("billing")
    await reset("bank", "billing")
    await expect(before.run(lost).result()).rejects.toMatchObject({
      code: "ReplyLost",
      tookEffect: "unknown",
    })
    await using between = await caller()
    await between.call("Card", "saved", "confirm")
    expect(await before.run(saved).result()).toBe("paid")
    await untilAcknowledged("billing")

    await goBack("bank")
    await reset("bank", "billing")
    await reset("billing", "bank")
    await using after = await caller()
    await confirm(after, "lost", 2)
    expect(new Set(chargesOf("lost")).size).toBe(1)
    await expect(after.run(saved).result()).rejects.toMatchObject({
      code: "ReplyLost",
      tookEffect: "unknown",
    })
  })
})
