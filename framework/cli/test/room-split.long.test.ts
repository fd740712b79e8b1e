import { readFileSync } from "node:fs"
import { GroupName } from "@lockstep/core"
import { type Connection, deleteStream, openConnection, readGroupLogs, readSeedStart } from "@lockstep/nats"
import { splitGroup } from "@lockstep/operator"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const bank = new Deployed(counter({ mode: 'stateMachine({ faults: 0, faultModel: "crash" })' }))
const { project, supervisor } = bank
const [group, MIB, CONFIG] = [GroupName("bank"), 2 ** 20, "deploy/localhost/server-n0.conf"]
const login = () => operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml")))
let manifest: Awaited<ReturnType<typeof writeManifest>>
let operator: Connection

const want = (partitions: number, mib: number) =>
  writeManifest(project, { ...manifest, partitions, log: { ...manifest.log, maxBytes: mib * MIB } })

async function reservedMib(): Promise<ReadonlyArray<number>> {
  return Array.from(
    await readGroupLogs(operator, group),
    ([, { config }]) => Math.max(0, config.max_bytes) / MIB,
  )
}

async function add(): Promise<ReadonlyArray<number>> {
  await using caller = await bank.caller()
  return [...new Set(await Promise.all(Array.from("abcdefgh", caller.add)))]
}

async function expectRefusal(problem: RegExp, ...args: ReadonlyArray<string>): Promise<void> {
  for (const result of await Promise.all([project.run(...args, "--dry-run"), project.run(...args)]))
    expect(result).toMatchObject({ code: 3, stderr: expect.stringMatching(problem) })
}

function editConfig(from: string, to: string): void {
  project.write(CONFIG, readFileSync(project.path(CONFIG), "utf8").replace(from, to))
}

beforeAll(async () => {
  const { log, replicas } = await writeManifest(project)
  manifest = await bank.render({
    log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
    replicas: replicas.slice(0, 1),
    partitions: 8,
  })
  editConfig('"store_dir"', `"max_file_store": ${300 * MIB}, "store_dir"`)
  supervisor.start()
}, 120_000)

afterAll(async () => {
  await operator?.close()
  await bank[Symbol.asyncDispose]()
})

// The tests build on each other.
describe("on a server with 300 MiB", { timeout: 180_000 }, () => {
  it("a group that does not fit gets no log", async () => {
    await expectRefusal(/server n0 would need 512 MiB/, "apply")
    operator = await openConnection({ ...login(), name: "test" })
    expect(await reservedMib()).toEqual([])
    await want(1, 64)
    await bank.succeed("apply")
    expect(await add()).toEqual([1])
    await bank.succeed("backup", "night.backup")
  })

  it("a split, a larger log and a restore that do not fit change nothing", async () => {
    await want(8, 64)
    await expectRefusal(/would need 512 MiB/, "apply")
    await expect(splitGroup({ ...login(), group, partitions: 8 })).rejects.toThrow(/cannot split: server n0/)
    await want(1, 400)
    await expectRefusal(/would need 400 MiB/, "apply")
    await expectRefusal(/would need 400 MiB/, "restore", "night.backup", "--replace")
    expect([await reservedMib(), await add()]).toEqual([[64], [2]])
  })

  it("a split that is interrupted or killed early gives its storage back", async () => {
    await want(4, 64)
    const { stderr } = await project.startSignalled(["Preparing the new", "SIGINT"], "apply").ended
    expect(stderr).toContain("it was interrupted. The group is as it was.")
    expect(await reservedMib()).toEqual([64, 0, 0, 0])

    await project.startSignalled(["Preparing the new", "SIGKILL"], "apply").ended
    expect(await reservedMib()).toEqual([64, 64, 64, 64])
    await want(1, 128)
    await bank.succeed("apply")
    expect(await reservedMib()).toEqual([128, 0, 0, 0])
  })

  it("a later split uses those logs, and is completed although it is interrupted", async () => {
    await want(2, 128)
    const { stderr } = await project.startSignalled(["Holding the messages", "SIGINT"], "apply").ended
    expect(stderr).toContain("Group bank has 2 partitions, and works.")
    expect([await reservedMib(), await add()]).toEqual([[128, 128, 0, 0], [3]])
  })

  it("a replacement uses the storage of the old logs, and is completed although it is interrupted", async () => {
    await want(2, 250)
    const restore = project.startSignalled(
      ["Deleted the logs", "SIGINT"],
      "restore",
      "night.backup",
      "--replace",
    )
    expect(await restore.ended).toMatchObject({ code: 0, stderr: expect.stringContaining("goes on") })
    expect([await reservedMib(), await add()]).toEqual([[250], [2]])
  })

  it("a restore of a lost group that is interrupted leaves no state on the server", async () => {
    await want(1, 64)
    await deleteStream(operator, "LOG_bank_0")
    const restore = project.startSignalled(["Stopping group", "SIGINT"], "restore", "night.backup")
    expect(await restore.ended).toMatchObject({ code: 4, stderr: expect.stringContaining("interrupted") })
    expect([await reservedMib(), await readSeedStart(operator, group)]).toEqual([[], undefined])
    await bank.succeed("restore", "night.backup")
    expect(await add()).toEqual([2])
  })

  it("a replacement deletes nothing that it may not create again", async () => {
    editConfig("STREAM.CREATE.LOG_bank_0", "STREAM.CREATE.OTHER")
    supervisor.reload()
    await expectRefusal(/no permission to create stream LOG_bank_0/, "restore", "night.backup", "--replace")
    expect(await add()).toEqual([3])
  })
})
