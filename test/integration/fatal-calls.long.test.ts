import { execFile } from "node:child_process"
import { join } from "node:path"
import { promisify } from "node:util"
import { describe, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { PACKAGE } from "../package.ts"
import { Unvoted, Voted } from "./fatal-actors.ts"

const SOON = { timeout: 60_000, interval: 25 }

async function startSupervised(isVoted: boolean) {
  const stack = new AsyncDisposableStack()
  const group = stack.use(
    await ProcessGroup.start({
      module: new URL("fatal-actors.ts", import.meta.url),
      names: ["r0"],
      disks: true,
      settings: { watchdogCpuMsMax: 300 },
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
  const skip = () =>
    promisify(execFile)(process.execPath, [
      join(PACKAGE, "dist/cli.js"),
      "skip",
      "--accept-risk",
      "--servers",
      group.servers.join(),
    ])
  return { client, events, skip, [Symbol.asyncDispose]: () => stack.disposeAsync() }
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
  expect(rig.events("stuck").filter((event) => !("seq" in event))).toMatchObject([{ target: "Voted/loops" }])
})
