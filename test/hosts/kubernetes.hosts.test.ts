import { globSync, mkdtempSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { Cluster } from "./kubernetes/cluster.ts"
import { Load } from "./load.ts"
import { stopAtFirstFailure } from "./steps.ts"

// Runs the commands of docs/operating/kubernetes.md. The tests are the steps of one deployment's life, so each
// builds on those before it.

const SCRIPT = "sh deploy/kubernetes/lockstep.sh"
const PATIENT = { timeout: 180_000, interval: 1000 }
const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
const cluster = new Cluster()
let bank: Bank
let load: Load
let upgradeFailures: ReadonlyArray<string>

const guide = (heading: string) => blocksOf("kubernetes", heading).join("\n")
const desk = (script: string) => cluster.run(folder, script)
const kubectl = (words: string) => desk(`kubectl -n shop ${words}`)
const editManifest = (from: string, to: string) =>
  bank.write("lockstep.yaml", bank.read("lockstep.yaml").replace(from, to))
const startLoad = () => Load.start(bank, ["nats://bank-nats.shop.svc:4222"], cluster.inCluster)

/** Returns one field of each object, such as `each("pvc", ".metadata.uid")`. */
async function each(selection: string, field: string): Promise<ReadonlyArray<string>> {
  return (await kubectl(`get ${selection} -o 'jsonpath={.items[*]${field}}'`)).split(" ")
}
const REPLICAS = "pods -l lockstep/member=bank-replica"
const images = async () => [...new Set(await each(REPLICAS, ".spec.containers[0].image"))]
const renderedImage = () => bank.read("deploy/kubernetes/image").trim()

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

describe("a project on Kubernetes", () => {
  it("is installed into a new namespace, where no pod has to restart", async () => {
    expect(await desk(guide("Install"))).toMatch(/create group bank:[^]*create group bank-/)
    load = await startLoad()
    await load.progress()
    await desk(guide("Check the deployment"))
    expect(new Set(await each("pods", ".status.containerStatuses[*].restartCount"))).toEqual(new Set(["0"]))
    expect(await desk("kubectl -n shop logs bank-nats-0 -c nats")).not.toContain("IP SANs")
    const write = await cluster.try(folder, "kubectl -n shop exec bank-replica-0 -- touch /app/new")
    expect(write.output).toContain("Read-only file system")
    expect(await kubectl("exec bank-replica-0 -- ls /etc/lockstep")).toBe("ca.pem\nreplica.key\n")
    expect(await load.mail()).toBe("https://mail.example first-mail-token")
  })

  it("is upgraded while each container takes 15 s to start", async ({ annotate }) => {
    bank.writeCode({ note: "second" })
    cluster.delayStarts(15_000)
    await load.period()
    await desk(guide("Upgrade"))
    const { summary, failures } = await load.period()
    await annotate(`longest calls during the upgrade: ${summary}`)
    upgradeFailures = failures
    cluster.delayStarts(0)
    expect([await load.notes(), await images()]).toEqual([["second"], [renderedImage()]])
  })

  it("keeps its image when the gate refuses a build, even if pods are deleted afterwards", async () => {
    const running = await images()
    bank.writeCode({ note: "double", factor: 2 })
    const refusal = await cluster.try(folder, guide("Upgrade"))
    expect(refusal).toEqual({ code: 3, output: expect.stringContaining("deposit") })
    for (const pod of ["bank-replica-2", "bank-replica-0"]) {
      await kubectl(`delete pod ${pod}`)
      await desk(`${SCRIPT} apply`)
    }
    await load.progress()
    expect([await load.notes(), await images()]).toEqual([["second"], running])
  })

  it("gives a replica an empty volume and the running image, while another image is staged", async () => {
    const [running, volumes] = [await images(), await each("pvc", ".metadata.uid")]
    expect(running).not.toEqual([renderedImage()])
    await desk(guide("Replace a replica"))
    await load.progress()
    expect((await each("pvc", ".metadata.uid")).filter((uid) => !volumes.includes(uid))).toHaveLength(1)
    expect(await images()).toEqual(running)
  })

  it("adds and retires a replica, while another image is staged", async () => {
    const [running, added] = [await images(), "  - { name: r3, host: bank-replica-3 }\ncallers:"]
    editManifest("callers:", added)
    expect(await desk(guide("Add or retire a replica"))).toContain("add r3")
    expect(await images()).toEqual(running)
    editManifest(added, "callers:")
    expect(await desk(guide("Add or retire a replica"))).toMatch(/remove r3[^]*bank-replica configured/)
    await kubectl("delete pvc data-bank-replica-3")
    await load.progress()
    bank.writeCode({ note: "second" })
  })

  it("grows its logs and volumes without a restart", async () => {
    const pods = () => each("pods -l lockstep/member!=bank-operator", ".metadata.uid")
    const before = await pods()
    editManifest("maxBytes: 1GiB", "maxBytes: 2GiB")
    editManifest("storage: 10Gi", "storage: 20Gi")
    expect(await desk(guide("Grow the logs and the volumes"))).toContain("maxBytes")
    expect(await each("pvc", ".status.capacity.storage")).toEqual("6Gi 6Gi 6Gi 20Gi 20Gi 20Gi".split(" "))
    expect(await pods()).toEqual(before)
  })

  it("gives a server an empty volume of the grown size", async () => {
    const volumes = await each("pvc", ".metadata.uid")
    await desk(guide("Replace a server"))
    await load.progress()
    expect((await each("pvc", ".metadata.uid")).filter((uid) => !volumes.includes(uid))).toHaveLength(1)
    expect((await each("pvc", ".status.capacity.storage")).slice(0, 3)).toEqual(["6Gi", "6Gi", "6Gi"])
  })

  it("rotates a replica's key, and a secret", async () => {
    const mounted = () => kubectl("exec bank-replica-1 -- cat /etc/lockstep/replica.key | cksum")
    const before = await mounted()
    bank.write("keys/MAIL_TOKEN.secret", "second-mail-token")
    await desk(guide("Rotate a key"))
    await load.progress()
    expect(await load.mail()).toBe("https://mail.example second-mail-token")
    expect(await mounted()).not.toBe(before)
    await desk(guide("Check the deployment"))
  })

  it("brings a new login and a new CA into running replicas", async () => {
    const pods = await each(REPLICAS, ".metadata.uid")
    for (const change of [
      "--rotate r0",
      "--rotate-ca trust",
      "--rotate-ca issue",
      "--rotate-ca retire",
      "--retire r0",
    ]) {
      await desk(`npx lockstep keys ${change} && npx lockstep render kubernetes && ${SCRIPT} install`)
      await expect.poll(() => cluster.try(folder, `${SCRIPT} doctor`), PATIENT).toMatchObject({ code: 0 })
    }
    await load.progress()
    expect(await each(REPLICAS, ".metadata.uid")).toEqual(pods)
  })

  it("makes a scheduled backup, hands it out, and stops when the manifest says so", async () => {
    const manifest = bank.read("lockstep.yaml")
    const install = () => desk(`npx lockstep render kubernetes && ${SCRIPT} install`)
    bank.write(
      "lockstep.yaml",
      manifest + blocksOf("kubernetes", "Schedule backups", "yaml").join().replace("6h", "1min"),
    )
    expect(await install()).toContain("until you create the PersistentVolumeClaim bank-backups")
    await kubectl(`create -f ${join(import.meta.dirname, "kubernetes/backups-claim.yaml")}`)
    await expect.poll(() => each("jobs", ".status.succeeded"), PATIENT).toContain("1")
    await desk(guide("Schedule backups"))
    expect(globSync("bank-*.backup", { cwd: folder })).toHaveLength(1)
    bank.write("lockstep.yaml", manifest)
    expect(await install()).toContain('"bank-backup" deleted')
  })

  it("has exact balances, and gets them back from an archive after the loss of every volume", async () => {
    const balances = await load.stop()
    await desk(guide("Back up"))
    expect(statSync(bank.path("bank.backup")).mode & 0o777).toBe(0o600)
    await kubectl("delete statefulsets --all")
    await kubectl("delete pods -l lockstep/member!=bank-operator --grace-period 1")
    await kubectl("delete pvc --all")
    await desk(guide("Restore"))
    load = await startLoad()
    expect(load.initial).toEqual(balances)
    await load.progress()
    await load.stop()
  })

  // last, so that a failover on a starved machine does not keep the other steps from running
  it("has failed no call during the upgrade", () => {
    expect(upgradeFailures).toEqual([])
  })
})
