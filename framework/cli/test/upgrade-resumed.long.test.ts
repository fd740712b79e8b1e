import { execFileSync } from "node:child_process"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { openConnection, readRosterFromStreamMetadata } from "@lockstep/nats"
import { stateMachine } from "lockstep"
import { expect, it } from "vitest"
import { commitRoster } from "../../operator/src/membership/roster-commit.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { counter, Deployed } from "./deployed.ts"

const WITH_COUPON = `${counter()}
class Coupon { use() {} }
Command()(Coupon.prototype, "use", Object.getOwnPropertyDescriptor(Coupon.prototype, "use"))
Replicated({ name: "Coupon", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Coupon)
actors.push(Coupon)`

it("resumes the removal of a class that has left the partitions on different builds", async () => {
  await using bank = new Deployed(WITH_COUPON)
  await bank.render({ partitions: 2 })
  bank.supervisor.start()
  await bank.succeed("apply")
  await using caller = await bank.caller()
  const addToAll = () => Promise.all(Array.from("abcdefgh", caller.add))
  await addToAll()
  const executing = async () => {
    const { replicas } = await bank.survey()
    return [0, 1].map(
      (index) => replicas.filter(({ partitions }) => partitions[index]?.build?.executes).length,
    )
  }

  // The command's machine fails, after its temporary voter has left one partition.
  using killed = bank.upgrade(counter())
  const second = Promise.withResolvers<void>()
  bank.beforeRestart = async () => {
    if (bank.restarts.length < 2) return
    second.resolve()
    await new Promise(() => {})
  }
  await second.promise
  await addToAll()
  const surge = execFileSync("pgrep", ["-P", String(killed.child.pid)], { encoding: "utf8" })
  for (const pid of surge.trim().split("\n")) process.kill(Number(pid), "SIGKILL")
  killed.child.kill("SIGKILL")
  await killed.ended
  await expect.poll(executing, { timeout: 60_000 }).toEqual([1, 1])
  const options = operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")))
  await using connection = await openConnection({ ...options, name: "test" })
  const log = { group: GroupName("bank"), partition: Partition(0) }
  await commitRoster(connection, log, {
    wanted: { voters: ["r0", "r1", "r2"].map(ReplicaId), standbys: [] },
    known: await readRosterFromStreamMetadata(connection, log),
    mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
  })
  await expect.poll(executing, { timeout: 60_000 }).toEqual([2, 1])

  bank.beforeRestart = async () => {}
  const { code, stderr } = await bank.upgrade(counter()).ended
  expect(code, `lockstep upgrade\n${stderr}`).toBe(0)
  expect([await executing(), new Set(await addToAll())]).toEqual([[3, 3], new Set([3])])
}, 480_000)

it("warns of the replica that an interrupted upgrade has left behind before a restore, and names the remedy", async () => {
  await using bank = new Deployed(counter({ mode: 'primaryBackup({ replication: "synchronous" })' }))
  await bank.render()
  bank.supervisor.start()
  await bank.succeed("apply")
  const next = counter({
    mode: 'primaryBackup({ replication: "synchronous" })',
    version: "version: 2, migrations: { 1: (old) => old }",
  })
  using killed = bank.upgrade(next)
  const third = Promise.withResolvers<void>()
  bank.beforeRestart = async () => {
    if (bank.restarts.length < 3) return
    third.resolve()
    await new Promise(() => {})
  }
  await third.promise
  killed.child.kill("SIGKILL")
  await killed.ended
  await bank.succeed("backup", "half.backup")
  expect(await bank.project.run("restore", "half.backup", "--replace")).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(new RegExp(`build on ${bank.restarts[2]}, .* Run lockstep upgrade`)),
  })

  bank.beforeRestart = async () => {}
  const { code, stderr } = await bank.upgrade(next).ended
  expect(code, `lockstep upgrade\n${stderr}`).toBe(0)
  await bank.succeed("apply")
}, 300_000)
