import { readdirSync, readFileSync } from "node:fs"
import { pathToFileURL } from "node:url"
import { GroupName, Partition } from "@lockstep/core"
import { describeGroup, openConnection, parseKey } from "@lockstep/nats"
import { openInspector } from "@lockstep/operator/readers"
import { askReplicas } from "@lockstep/runtime"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"
import { type Cart, DISSENTING_CART } from "./dissenting-cart.ts"

const POLL = { timeout: 60_000, interval: 100 }

/** The cart, and a second group with erasure-coded checkpoints. */
const SOURCE = `${DISSENTING_CART}
class Memo {
  text = ""
  write(text) { this.text = text }
}
lockstep.Command()(Memo.prototype, "write", Object.getOwnPropertyDescriptor(Memo.prototype, "write"))
const checkpoints = lockstep.erasureCoded({ data: 2, parity: 1 })
const mode = lockstep.stateMachine({ faults: 1, faultModel: "byzantine", checkpoints })
lockstep.Replicated({ name: "office/Memo", version: 1, group: "coded", mode })(Memo)
actors.push(Memo)
class Checkout {
  fill(keys, context) { for (const key of keys) context.call(Cart, key).add("tea", key === "c7" ? 100 : 0) }
  total(keys, context) { return keys.reduce((sum, key) => sum + context.call(Cart, key).add("nothing", 0), 0) }
}
for (const name of ["fill", "total"])
  lockstep.Command({ transaction: "group" })(Checkout.prototype, name, Object.getOwnPropertyDescriptor(Checkout.prototype, name))
lockstep.Replicated({ name: "Checkout", version: 1, mode: lockstep.stateMachine({ faults: 1, faultModel: "byzantine" }) })(Checkout)
actors.push(Checkout)
`

let bank: Deployed
let actors: readonly [
  ActorClass & (new () => Cart),
  ActorClass & (new () => { write(text: string): void }),
  ActorClass & (new () => Record<"fill" | "total", (keys: Array<string>) => unknown>),
]

const loginAs = (holder: string) => ({
  ...operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml"))),
  keyFile: bank.project.path(`keys/${holder}.key`),
  group: "bank",
})
const connectShop = () => connect({ ...loginAs("caller-shop"), limits: { deadlineMs: POLL.timeout } })
const evidenceFiles = () =>
  readdirSync(bank.project.path("data"), { recursive: true, encoding: "utf8" }).filter((file) =>
    file.includes(".dissent-"),
  )

beforeAll(async () => {
  bank = new Deployed(SOURCE)
  await bank.render({ callers: ["shop"] })
  bank.supervisor.start()
  await bank.succeed("apply")
  ;({ actors } = await import(pathToFileURL(bank.project.path("old/actors.js")).href))
}, 180_000)

afterAll(() => bank[Symbol.asyncDispose]())

describe("lockstep inspect, in a signed project", { timeout: 300_000 }, () => {
  it("finds a class in its group, and prints users' text as text", async () => {
    await using shop = await connectShop()
    const key = "a\u001B[2J\u202Eb"
    await shop.actor(actors[1], key).write("line\nbreak\u009B")
    const lines = (await bank.succeed("inspect", "Memo", key)).split("\n")
    expect(lines).toEqual([
      String.raw`office/Memo("a\u001b[2J\u202eb") in group coded, partition 0`,
      expect.stringMatching(/^The copies of r0, r1, r2 are equal at position/),
      "",
      "State on r0, r1, r2 (version 1)",
      String.raw`  text: 'line\nbreak\x9B'`,
      "",
    ])
    expect(JSON.parse(await bank.succeed("inspect", "office/Memo", key, "--json"))).toMatchObject({
      key,
      replicas: [{ fields: { text: "line\nbreak\u009B" } }, {}, {}],
    })
    expect(await bank.project.run("inspect", "Nothing", "a")).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("office/Memo"),
    })
  })

  it("refuses a caller's key in the command, at the servers and at the replicas", async () => {
    await using inspector = await openInspector(loginAs("caller-shop"))
    await expect(inspector.actor("Cart", "ada")).rejects.toThrow("state needs the operator's key")
    const forbidden: Array<string> = []
    await using caller = await openConnection({ ...loginAs("caller-shop"), name: "test" }, (_, subject) =>
      forbidden.push(subject),
    )
    const place = { group: await describeGroup(caller, GroupName("bank")), partition: Partition(0) }
    const question = { _tag: "Actor", type: "Cart", key: "ada" } as const
    await askReplicas({ ...place, connection: caller }, question, { replicas: ["r0"], timeoutMs: 100 })
    await expect
      .poll(() => [...new Set(forbidden)].toSorted(), POLL)
      .toEqual(["transfer.bank.inspect-0.r0.gate", "transfer.bank.inspected-0.gate.*"])
    // The operator's login passes the servers, so only the signature is left to refuse.
    await using operator = await openConnection({ ...loginAs("operator"), name: "test" })
    for (const key of [parseKey(readFileSync(loginAs("caller-shop").keyFile, "utf8")), undefined]) {
      const connection = new Proxy(operator, {
        get: (target, name) => (name === "key" ? key : Reflect.get(target, name)),
      })
      const replies = await askReplicas({ ...place, connection }, question, {
        replicas: ["r0"],
        timeoutMs: POLL.timeout,
      })
      expect(replies.get("r0")).toEqual({ _tag: "Forbidden" })
    }
  })

  it("shows a dissent that nobody watched, until lockstep compact erases it", async () => {
    await using shop = await connectShop()
    expect(await shop.actor(actors[0], "ada").add("tea", 100)).toBe(119)
    await expect.poll(() => evidenceFiles().filter((file) => !file.endsWith(".new")), POLL).toHaveLength(3)
    const report = await bank.succeed("inspect", "--dissents")
    const manual = readFileSync(new URL("../../../docs/operating/inspect.md", import.meta.url), "utf8")
    const [shown = ""] = /^Different answers at [^`]+/m.exec(manual) ?? []
    const [expected, actual] = [shown.replace("group main", "group bank"), report].map((text) =>
      text.replaceAll(/position \d+|at \d{4}-\S+/g, ""),
    )
    expect(actual).toContain(expected?.split("\n").slice(0, 7).join("\n"))
    expect(actual).toContain("        r0, r1: 19\n        r2: 21\n")
    expect(await bank.project.run("inspect", "Cart", "ada")).toMatchObject({
      code: 5,
      stdout: expect.stringContaining("  totalCents\n    r0, r1: 119\n    r2: 121\n"),
    })
    // Of a transaction's callees, the report shows only the one whose state differs.
    const [checkout, keys] = [shop.actor(actors[2], "a"), Array.from({ length: 500 }, (_, i) => `c${i}`)]
    await checkout.fill(keys)
    expect(await checkout.total(keys)).toBe(119)
    await expect.poll(() => evidenceFiles().filter((file) => !file.endsWith(".new")), POLL).toHaveLength(6)
    const latest = await bank.succeed("inspect", "--dissents", "--last", "1")
    expect(latest.match(/State of .*/g)).toEqual(['State of Checkout("a")', 'State of Cart("c7")'])
    expect(latest).toMatch(
      /totalCents\n +r0, r1: 119\n +r2: 121\n.*The copies differ for 1 of 500 callees\./s,
    )
    // The compaction's checkpoint reveals r2, whose fault remains. The command must not hide that it keeps data.
    expect(await bank.project.run("compact", "--group", "bank", "--timeout", "10")).toMatchObject({
      code: 4,
      stdout: expect.stringContaining("r2"),
    })
    expect(evidenceFiles().filter((file) => /r[01]\.dissent-answers/.test(file))).toEqual([])
  })
})
