import { changeRuns } from "lockstep/admin"
import { connectDynamic } from "lockstep/dynamic"
import { expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

const sourceOf = (
  amount: string,
): string => `import { Command, Replicated, stateMachine, Workflow } from "lockstep"
function define(Class) {
  for (const name of Object.getOwnPropertyNames(Class.prototype).filter((one) => one !== "constructor"))
    (name === "transfer" ? Workflow({ onFailure: "suspend" }) : Command())(Class.prototype, name, Object.getOwnPropertyDescriptor(Class.prototype, name))
  Replicated({ name: Class.name, version: 1, messaging: true, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Class)
  return Class
}
class Account {
  cents = 10000
  add(cents) { return (this.cents += cents) }
}
class Desk {
  isOpen = false
  open() { this.isOpen = true }
  *transfer(order, context) {
    const from = context.actor(Account, order.from)
    yield* from.add(-order.cents)
    context.undo(from.add(order.cents))
    yield* context.until(() => this.isOpen)
    yield* context.actor(Account, order.to).add(${amount})
  }
}
export const actors = [define(Account), define(Desk)]
`
const [GOOD, BAD] = [sourceOf("order.cents"), sourceOf("order.amount.cents")]

const KEYS = ["a", "b", "c", "d", "e"]
const REPLICAS = ["replica-r0", "replica-r1", "replica-r2"]
const POLL = { timeout: 60_000, interval: 200 }

it("a bad release suspends 1,000 runs in a signed group, the next resumes them, and money is conserved", async () => {
  await using bank = new Deployed(GOOD)
  await bank.render({ partitions: 2 })
  bank.supervisor.start()
  await bank.succeed("apply")
  const operator = {
    ...operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml"))),
    group: "bank",
  }
  const keyFile = bank.project.path("keys/caller-shop.key")
  await using client = await connectDynamic({ ...operator, keyFile, limits: { deadlineMs: 120_000 } })
  const call = async (type: string, key: string, method: string, ...args: ReadonlyArray<unknown>) =>
    (await client.call(type, key, method, args)).result
  const balances = () => Promise.all(["payer", ...KEYS].map((key) => call("Account", key, "add", 0)))
  const lockstep = (line: string) => bank.succeed(...line.split(" "))
  const counts = async () => {
    const reports = (await bank.survey()).replicas[0]?.partitions.map(({ messaging }) => messaging) ?? []
    return {
      open: reports.map((one) => one?.openRuns),
      suspended: reports.reduce((sum, one) => sum + (one?.suspendedRuns ?? 0), 0),
    }
  }
  const release = async (source: string) => {
    bank.project.write("actors.js", source)
    await lockstep("render systemd")
    await Promise.all(REPLICAS.map((name) => bank.supervisor.stop(name)))
    bank.supervisor.start()
  }
  const transfer = async (desk: string, to: string) =>
    String(await call("Desk", desk, "transfer", { from: "payer", to, cents: 5 }))

  const [id = ""] = await Promise.all(
    KEYS.flatMap((key) => Array.from({ length: 200 }, () => transfer(key, key))),
  )
  await Promise.all([transfer("spare", "a"), transfer("spare", "b")])
  await release(BAD)
  await Promise.all([...KEYS, "spare"].map((key) => call("Desk", key, "open")))
  await expect.poll(counts, POLL).toMatchObject({ suspended: 1002 })
  expect((await counts()).open).not.toContain(0)

  const shown = await lockstep(`runs show ${id}`)
  expect(shown).toMatch(
    /input +\(\{ from: 'payer', to: 'a', cents: 5 \}\)\nstate +suspended\nreason .* TypeError/,
  )
  expect(shown).toMatch(/arguments +\(-5\)\n +result +\d+\n.*until.*\n +condition +\(\) => this.isOpen/)
  const resumed = await lockstep("runs resume --workflow Desk.transfer")
  expect(resumed).toContain("Asked 1,002 runs to resume. Now: 1,002 suspended.")
  expect(await lockstep("runs cancel --key spare --dry-run")).toContain("This would cancel 2 runs")
  expect(await lockstep("runs cancel --key spare")).toContain("Asked 2 runs to stop")
  await expect.poll(balances, POLL).toEqual([5000, ...KEYS.map(() => 10_000)])

  await release(GOOD)
  await expect.poll(balances, POLL).toEqual([5000, ...KEYS.map(() => 11_000)])
  await expect.poll(counts, POLL).toEqual({ open: [0, 0], suspended: 0 })

  const restart = () => changeRuns({ ...operator, action: "restart", workflow: "Desk" })
  expect((await restart()).map(({ restartedAs, skipped }) => skipped ?? restartedAs)).toEqual(
    Array(2).fill(expect.stringMatching(/^run_/)),
  )
  expect((await restart()).map(({ skipped }) => skipped)).toEqual(
    Array(2).fill("it has been restarted before"),
  )
  await expect.poll(balances, POLL).toEqual([4990, 11_005, 11_005, 11_000, 11_000, 11_000])
}, 480_000)
