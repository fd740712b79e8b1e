import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { parse, stringify } from "yaml"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { Lab } from "./lab.ts"
import { Load } from "./load.ts"
import { stopAtFirstFailure } from "./steps.ts"

const HOSTS = ["a.example", "b.example", "c.example"]
const ADDED = "d.example"

const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
const lab = new Lab([...HOSTS, ADDED])
let bank: Bank
let load: Load
let manifest: string
const failures: Array<string> = []

const desk = (script: string) => lab.run(folder, script)
const onAllHosts = (script: string) => script.replace("c.example", `$& ${ADDED}`)
const INSTALL = blocksOf("deploy", "Install").join("\n")
const DRAIN = blocksOf("scaling", "Drain hosts or workers")

beforeAll(async () => {
  await lab.start()
  bank = await Bank.install(folder)
  bank.writeManifest("deploy")
  const pool = parse(blocksOf("scaling", "Add hosts or workers", "yaml").join())
  const base = parse(bank.read("lockstep.yaml"))
  manifest = stringify({ ...base, ...pool, log: { ...base.log, maxBytes: "64MiB" } })
})

stopAtFirstFailure()

afterAll(async () => {
  load?.[Symbol.dispose]()
  await lab[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
})

describe("two placed groups with workers under systemd", () => {
  it("are installed with one unit for each worker", async () => {
    bank.write("lockstep.yaml", manifest)
    expect(await desk(INSTALL)).toContain("replica-r2-1 was started")
    load = await Load.start(
      bank,
      HOSTS.map((host) => `nats://${host}:4222`),
      lab.atDesk,
    )
    await load.progress()
  })

  it("move partitions and logs onto an added host", async ({ annotate }) => {
    const grown = parse(manifest)
    grown.replicas.push({ name: "r3", host: ADDED, workers: 2 })
    grown.log.servers.push({ name: "n3", host: ADDED })
    bank.write("lockstep.yaml", stringify(grown))
    const output = await desk(onAllHosts(INSTALL))
    expect(output).toMatch(/partition .*r3-1/)
    expect(output).toMatch(/move a copy of .* to n3/)
    await annotate(await checkHealth())
  })

  // With three voters, calls wait for a restart, and whether they fail depends on the machine's speed.
  it("upgrade every worker, with a fourth voter", async ({ annotate }) => {
    bank.write("lockstep.yaml", bank.read("lockstep.yaml").replace("voters: 3", "voters: 4"))
    await desk("npx lockstep apply")
    bank.writeCode({ note: "second" })
    await desk(onAllHosts(blocksOf("deploy", "Install").slice(0, -1).join("\n")))
    const output = await desk(
      "npx lockstep upgrade --restart 'ssh {host} lockstep-bank-activate {replica} {release}'",
    )
    expect(output.match(/replica-\S+ on \S+ runs/g)).toHaveLength(8)
    expect(output).not.toContain("will wait")
    expect(await load.notes()).toEqual(["second"])
    await annotate(await checkHealth())
  })

  it("drain that host, and then serve without one of the others", async ({ annotate }) => {
    bank.write("lockstep.yaml", manifest)
    expect(await desk(DRAIN.join("\n"))).toMatch(/partition .*r3-1[^]*remove server n3/)
    await desk(INSTALL)
    await lab.hosts[3]?.powerOff()
    await lab.hosts[1]?.powerOff()
    await load.progress()
    await lab.hosts[1]?.boot()
    await annotate(await checkHealth())
  })

  it("lose workers only after these are drained, and have exact balances", async ({ annotate }) => {
    bank.write("lockstep.yaml", manifest.replaceAll("workers: 2", "workers: 1"))
    expect((await lab.try(folder, INSTALL.replace("npx lockstep apply", ""))).output).toContain(
      "replica-r0-1 still hosts partitions",
    )
    await desk(DRAIN[0] ?? "")
    expect(await desk(INSTALL)).toContain("replica-r2-1 was removed")
    await annotate(await checkHealth())
    await load.stop()
  })

  // last, so that a failover on a starved machine does not keep the other steps from running
  it("have failed no call", () => {
    expect(failures).toEqual([])
  })
})

/** Waits until the deployment is healthy. Records the failed calls, and returns a summary. */
async function checkHealth(): Promise<string> {
  await vi.waitFor(() => desk("npx lockstep doctor"), { timeout: 120_000, interval: 1000 })
  const period = await load.period()
  failures.push(...period.failures)
  return `${period.failures.length} failed calls; longest calls: ${period.summary}`
}
