import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { parse, stringify } from "yaml"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { Cluster } from "./kubernetes/cluster.ts"
import { Load } from "./load.ts"
import { stopAtFirstFailure } from "./steps.ts"

const SCRIPT = "sh deploy/kubernetes/lockstep.sh"
const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
const cluster = new Cluster()
let bank: Bank
let load: Load
const failures: Array<string> = []

const guide = (heading: string) => blocksOf("kubernetes", heading).join("\n")
const desk = (script: string) => cluster.run(folder, script)
const podsOf = (role: string, field: string) =>
  desk(`kubectl -n shop get pods -l lockstep/member=bank-${role} -o 'jsonpath={.items[*]${field}}'`)

/** Lists one replica for each letter, which is its zone. */
function writePool(workers: number, zones = "abc"): void {
  const replicas = Array.from(zones, (zone, i) => ({
    name: `r${i}`,
    host: `bank-replica-${i}`,
    zone,
    workers,
  }))
  bank.write(
    "lockstep.yaml",
    stringify({ ...parse(bank.read("lockstep.yaml")), partitions: 2, voters: 3, replicas }),
  )
}

beforeAll(async () => {
  bank = await Bank.install(folder)
  bank.writeManifest("kubernetes")
  await cluster.start()
}, 600_000)

stopAtFirstFailure()

afterAll(async () => {
  load?.[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
}, 120_000)

describe("workers on Kubernetes", () => {
  it("are added without a restart, and take over partitions", async () => {
    writePool(1)
    await desk(guide("Install"))
    load = await Load.start(bank, ["nats://bank-nats.shop.svc:4222"], cluster.inCluster)
    const before = await podsOf("replica", ".metadata.uid")
    writePool(2)
    expect(await desk(guide("Add or retire a replica"))).toMatch(/partition .*r2-1/)
    expect(await podsOf("worker", ".metadata.name")).toBe("bank-worker-1-0 bank-worker-1-1 bank-worker-1-2")
    expect(await podsOf("replica", ".metadata.uid")).toBe(before)
    failures.push(...(await load.period()).failures)
  })

  it("are upgraded, but not added together with new code", async () => {
    bank.writeCode({ note: "second" })
    writePool(3)
    expect(await cluster.try(folder, guide("Add or retire a replica"))).toEqual({
      code: 3,
      output: expect.stringContaining("upgrade first"),
    })
    writePool(2)
    await desk(guide("Upgrade"))
    const images = (await podsOf("worker", ".spec.containers[0].image")).split(" ")
    expect([...new Set(images)]).toEqual([bank.read("deploy/kubernetes/image").trim()])
    expect(await load.notes()).toEqual(["second"])
    await load.period() // with three voters, calls wait for a pod at the switch
  })

  it("recover from an empty volume", async () => {
    expect(await desk(`${SCRIPT} replace r2-1`)).toContain('"data-bank-worker-1-2" deleted')
    await load.period()
  })

  it("are drained before their pods are deleted, and leave exact balances", async () => {
    writePool(1)
    expect(await desk(guide("Add or retire a replica"))).toMatch(
      /partition .*r2-1[^]*"bank-worker-1" deleted/,
    )
    failures.push(...(await load.period()).failures)
    await load.stop()
  })

  it("get no partitions while the manifest's zones contradict the cluster's", async () => {
    await desk("kubectl label nodes --all topology.kubernetes.io/zone=east")
    writePool(1, "abca")
    expect(await cluster.try(folder, guide("Add or retire a replica"))).toEqual({
      code: 3,
      output: expect.stringContaining("r0=east r1=east r2=east r3=east"),
    })
  })

  // last, so that a failover on a starved machine does not keep the other steps from running
  it("have failed no call while partitions moved", () => {
    expect(failures).toEqual([])
  })
})
