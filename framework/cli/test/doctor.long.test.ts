import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import type { DoctorCheckResult } from "../src/doctor/finding.ts"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

interface Counter {
  add(amount: number, ballast?: string): number
}

const ACTORS = `import { Command, primaryBackup, Replicated, stateMachine } from "lockstep"
function counter(name, options) {
  class Counter {
    value = 0
    add(amount, _ballast) { return (this.value += amount) }
  }
  Command()(Counter.prototype, "add", Object.getOwnPropertyDescriptor(Counter.prototype, "add"))
  Replicated({ name, version: 1, ...options })(Counter)
  return Counter
}
export const actors = [
  counter("Account", { mode: stateMachine({ faults: 1, faultModel: "byzantine" }) }),
  counter("Cart", { mode: primaryBackup({ replication: "synchronous" }), group: "carts" }),
]
`
/** Set DOCTOR_RUNS for a longer search for false alarms. */
const RUNS = Number(process.env["DOCTOR_RUNS"] ?? 3)
const POLL = { timeout: 60_000, interval: 200 }

const site = new Deployed(ACTORS)
let manifest: Awaited<ReturnType<Deployed["render"]>>

/** Runs `lockstep doctor`, and returns the text of every check that is not `ok`. */
async function doctor(): Promise<Record<string, ReadonlyArray<string>>> {
  const { code, stdout } = await site.project.run("doctor", "--json")
  const checks: ReadonlyArray<DoctorCheckResult> = JSON.parse(stdout)
  expect(code).toBe(checks.some(({ result }) => result === "failed") ? 1 : 0)
  return Object.fromEntries(
    checks
      .filter(({ result }) => result !== "ok")
      .map(({ check, findings, unexamined = [] }) => [
        check,
        [...findings.map(({ found }) => found), ...unexamined],
      ]),
  )
}

async function caller() {
  const url = pathToFileURL(site.project.path("old/actors.js")).href
  const { actors }: { actors: ReadonlyArray<ActorClass & (new () => Counter)> } = await import(url)
  const client = await connect({
    ...connectionOptionsOf(readManifest(site.project.path("lockstep.yaml")), "caller-shop"),
    group: "bank",
    limits: { deadlineMs: 60_000 },
  })
  const counters = actors.map((actorClass) => client.actor(actorClass, "a"))
  return { counters, [Symbol.asyncDispose]: () => client.close() }
}

beforeAll(async () => {
  manifest = await site.render({ callers: ["shop", "kiosk"] })
  site.supervisor.start()
  await site.succeed("apply")
}, 180_000)
afterAll(() => site[Symbol.asyncDispose]())

describe("lockstep doctor, on two running groups", { timeout: 180_000 }, () => {
  it("passes busy groups that do not need truncation yet", { timeout: RUNS * 60_000 }, async () => {
    await using client = await caller()
    let [calls, isOver] = [0, false]
    const keepCalling = async (counter: (typeof client.counters)[number]): Promise<void> => {
      for (const isBusy = () => !isOver; isBusy(); calls++) await counter.add(1)
    }
    const load = Promise.all(client.counters.flatMap((one) => [one, one, one, one].map(keepCalling)))
    const results = []
    for (let run = 0; run < RUNS; run++) results.push(await doctor())
    isOver = true
    await load
    expect(results).toEqual(Array.from({ length: RUNS }, () => ({})))
    expect(calls).toBeGreaterThan(100)
  })

  it("finds a server that still has a retired key, a removed caller and a replaced certificate", async () => {
    await site.succeed("keys", "--rotate", "shop", "--retire", "shop")
    await site.succeed("keys", "--rotate", "server-n1")
    await site.render({ ...manifest, callers: ["shop"] })
    for (const name of ["server-n0", "server-n2"]) site.supervisor.process(name).kill("SIGHUP")
    await expect.poll(doctor, POLL).toEqual({
      "served certificates": [expect.stringMatching(/^server n1 serves a certificate that differs from/)],
      "accepted keys": [
        "server n1 still accepts a retired key of caller-shop",
        "server n1 still accepts the key of caller-kiosk, which the manifest does not list",
        "server n1 does not accept the current key of caller-shop",
      ],
    })
    site.supervisor.reload()
    await expect.poll(doctor, POLL).toEqual({})
  })

  it("finds that truncation has stopped before the log is full, and passes once it works", async () => {
    await using client = await caller()
    const used = async () => (await site.survey()).logs[0]?.bytes ?? 0
    while ((await used()) < 33 * 1024 ** 2)
      for (let i = 0; i < 4; i++) await client.counters[0]?.add(1, "x".repeat(500_000))
    expect(await doctor()).toEqual({
      truncation: [
        expect.stringMatching(/group bank uses 3\d(\.\d)? MiB of 64 MiB, but is not being truncated/),
      ],
    })
    site.supervisor.start("truncation")
    expect(await doctor()).toEqual({})
  })

  it("finds a replica that was restarted with another release", async () => {
    site.project.write(
      "actors.js",
      ACTORS.replace("this.value += amount", "this.value = this.value + amount"),
    )
    const [release = ""] = /\b[\da-f]{16}\b/.exec(await site.succeed("build")) ?? []
    await site.supervisor.activate("r2", release)
    const mixed = (group: string) =>
      expect.stringMatching(`^group ${group}: .* on r0, r1; .* ${release} on r2$`)
    await expect.poll(async () => (await doctor())["builds"], POLL).toEqual([mixed("bank"), mixed("carts")])
  })
})
