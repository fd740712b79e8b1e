import { execFile } from "node:child_process"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { promisify } from "node:util"
import { openConnection } from "@lockstep/nats"
import { collectGroupStatus, describeQuarantines } from "@lockstep/operator/readers"
import { describe, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { PACKAGE } from "../package.ts"
import { Unvoted, Voted } from "./fatal-actors.ts"

const SOON = { timeout: 60_000, interval: 25 }

async function startSupervised(isVoted: boolean, createPartitions = 1) {
  const stack = new AsyncDisposableStack()
  const group = stack.use(
    await ProcessGroup.start({
      module: new URL("fatal-actors.ts", import.meta.url),
      names: ["r0"],
      disks: true,
      settings: { watchdogCpuMsMax: 300, createPartitions },
      env: { IS_VOTED: String(isVoted) },
    }),
  )
  const replica = group.replica("r0")
  const client = stack.adopt(await group.connect(), (one) => one.close())
  stack.adopt(
    setInterval(() => replica.running || void replica.spawn(), 10),
    clearInterval,
  )
  const events = (event: string) => replica.log.filter((line) => line.event === event)
  const cli = (...args: ReadonlyArray<string>) =>
    promisify(execFile)(process.execPath, [
      join(PACKAGE, "dist/cli.js"),
      ...args,
      "--servers",
      group.servers.join(),
    ])
  const skip = () => cli("skip", "--accept-risk")
  const quarantines = async () => {
    await using connection = await openConnection({ servers: group.servers, name: "operator" })
    const survey = await collectGroupStatus(connection, { group: "main", patienceMs: 4000 })
    return JSON.stringify(describeQuarantines(survey))
  }
  return { client, events, cli, skip, quarantines, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe.concurrent("one call among many in a batch", () => {
  it.for([
    ["aborts", "ended its process twice"],
    ["loopsLater", "exceeded the limit of time"],
  ] as const)(
    "that %s stops its partition, and the operator can skip it",
    async ([mistake, cause], { expect }) => {
      await using rig = await startSupervised(true)
      const add = (key: string, made = "") => rig.client.actor(Voted, key).add(made)
      expect(await add("first")).toBe(1)
      const calls = Promise.allSettled(
        Array.from({ length: 30 }, (_, i) => add(`k${i}`, i === 20 ? mistake : "")),
      )
      await expect.poll(() => JSON.stringify(rig.events("waits")), SOON).toContain(cause)
      await expect
        .poll(async () => (await rig.skip()).stdout, SOON)
        .toContain(`a call of Voted.add on actor "k20" has ${cause}`)
      await calls
      expect(await Promise.all(["first", "k19", "k21"].map((key) => add(key)))).toEqual([2, 2, 2])
      await expect(add("k20")).rejects.toMatchObject({ code: "Stuck" })
    },
  )

  it("that loops later ends a replica of another mode, instead of blocking it", async ({ expect }) => {
    await using rig = await startSupervised(false)
    const add = (i: number) => rig.client.actor(Unvoted, `k${i}`).add(i === 20 ? "loopsLater" : "")
    void Promise.allSettled(Array.from({ length: 30 }, (_, i) => add(i)))
    await expect
      .poll(() => rig.events("stuck")[0]?.["error"], SOON)
      .toMatch(/ends the process\.\n +at Object\.loops /)
  })
})

describe("a bug that only one replica runs, in a group of four partitions", () => {
  const KEYS = Array.from({ length: 8 }, (_, i) => `k${i}`)

  it.for([
    ["command", "add"],
    ["schema", "check"],
  ] as const)("ends the replica twice in a %s", async ([, member], { expect }) => {
    await using rig = await startSupervised(false, 4)
    for (const key of KEYS) {
      const call = () => rig.client.actor(Unvoted, key)[member]("loops")
      await expect.poll(() => call().catch((error: unknown) => error), SOON).toMatchObject({ code: "Stuck" })
      expect(rig.events("stuck").length).toBeLessThanOrEqual(2)
    }
  })

  it("ends the replica at most three times in work that a large batch leaves behind", async ({ expect }) => {
    await using rig = await startSupervised(false, 4)
    const add = (i: number) => rig.client.actor(Unvoted, `k${i}`).add(i === 150 ? "loopsLater" : "")
    const batch = async () => (await Promise.allSettled(Array.from({ length: 160 }, (_, i) => add(i))))[150]
    await expect.poll(batch, SOON).toMatchObject({ reason: { code: "Stuck" } })
    expect(rig.events("stuck").length).toBeLessThanOrEqual(3)
  })

  it("ends the replica twice in an effect, and other runs wait until the operator lifts the quarantine", async ({
    expect,
  }) => {
    await using rig = await startSupervised(true, 4)
    const charge = (key: string, mistake: string) => rig.client.actor(Voted, key).charge(mistake)
    await rig.cli("skip", "--lift") // each replay meets this entry again
    for (const [i, key] of ["a", "b"].entries()) {
      const run = await charge(key, "loops")
      await expect.poll(() => rig.events("started"), SOON).toHaveLength(i + 2)
      await run.cancel()
    }
    await expect
      .poll(rig.quarantines, SOON)
      .toContain("Voted.charge is in quarantine for all actors of the class")
    const runs = await Promise.all(KEYS.map((key) => charge(key, "")))
    await sleep(4000) // longer than the time in which a voter must claim an attempt
    for (const run of runs) expect(await run.status()).toMatchObject({ state: "running" })
    expect(rig.events("stuck")).toHaveLength(2)
    expect((await rig.cli("skip", "--lift")).stdout).toContain("lifted the quarantine")
    for (const run of runs) await expect.poll(() => run.status(), SOON).toMatchObject({ result: "charged" })
  }, 120_000)
})

it("holds a call responsible for a value whose encoding never ends", async ({ expect }) => {
  await using rig = await startSupervised(false)
  const share = () => rig.client.actor(Unvoted, "a").share()
  await share().catch(() => undefined)
  await expect(share()).rejects.toMatchObject({ code: "Stuck" })
  expect(rig.events("stuck")).toMatchObject([{ target: "Unvoted/share" }])
})

it("sends an eventual read that never ends to the log, which skips it", async ({ expect }) => {
  await using rig = await startSupervised(true)
  const actor = rig.client.actor(Voted, "a", { reads: "eventual" })
  await actor.add("")
  await expect
    .poll(() => actor.loops().catch((error: unknown) => error), SOON)
    .toMatchObject({ code: "Stuck" })
  expect(await actor.add("")).toBe(2)
  const other = rig.client.actor(Voted, "b", { reads: "eventual" })
  await expect
    .poll(() => other.loops().catch((error: unknown) => error), SOON)
    .toMatchObject({ code: "Stuck" })
  expect(rig.events("stuck").filter((event) => !("seq" in event))).toMatchObject([{ target: "Voted/loops" }])
})
