import { readFileSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { type ActorClass, connect } from "lockstep"
import { describe, expect, it } from "vitest"
import { parse } from "yaml"
import { ACTORS } from "../../framework/cli/test/supervisor.ts"
import type { Counter } from "../bench/counter.ts"
import { startDeployedGroup } from "../bench/deployed-group.ts"
import { afflict, obstacleTo, SLOW_SYNC_MS } from "../sick-machine.ts"

const POLL = { timeout: 60_000, interval: 500 }
const MULTI_MASTER = ACTORS.replace(
  /stateMachine\(.*?\)/,
  "multiMaster({ conflicts: lastWriteWins() })",
).replace("stateMachine }", "lastWriteWins, multiMaster }")

/** A signed group whose log the first machine leads, under a steady load from a client on each server. */
async function start(source = ACTORS) {
  await using stack = new AsyncDisposableStack()
  const group = stack.use(await startDeployedGroup(source))
  group.supervisor.start("truncation")
  const { Counter }: { Counter: ActorClass<Pick<Counter, "add">> } = await import(group.module)
  const clients = await Promise.all(
    group.urls.map(async (servers) => stack.use(await connect({ ...group.caller, servers }))),
  )
  for (const client of clients) await client.actor(Counter, "first").add(1)
  const calls: Array<{ tookMs: number; outcome?: unknown }> = []
  const call = async () => {
    const [one, startMs] = [{ tookMs: Infinity } as (typeof calls)[number], performance.now()]
    const counter = clients[calls.push(one) % 3]?.actor(Counter, `key-${calls.length}`)
    one.outcome = await counter?.add(1).catch((error: Error) => error.name)
    if (one.outcome === 1) one.tookMs = performance.now() - startMs
  }
  const timer = setInterval(() => void call(), 50)
  stack.defer(() => clearInterval(timer))
  const resources = stack.move()
  return {
    ...group,
    outcomes: () => [...new Set(calls.flatMap(({ outcome }) => outcome ?? []))],
    /** Whether each of the last second's calls was quicker than one that touches the sick machine. */
    isWell: () => calls.slice(-28, -8).every(({ tookMs }) => tookMs < SLOW_SYNC_MS),
    moves: () => group.supervisor.output["truncation"]?.match(/has handed over.*/g) ?? [],
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}

describe("one sick machine", { timeout: 180_000 }, () => {
  it("loses the log's leadership if its disk is slow, is named by doctor, and hinders no backup", async ({
    skip,
  }) => {
    skip(obstacleTo("slow-disk") !== undefined, obstacleTo("slow-disk"))
    await using group = await start()
    using _ = await group.afflict(0, "slow-disk")
    await expect.poll(group.moves, POLL).toEqual([expect.stringContaining("the disk of server n0 is slow")])
    await expect.poll(group.isWell, POLL).toBe(true)
    expect((await group.project.run("doctor")).stdout).toMatch(
      /warning slow machines\n +.*server n0 on localhost is slow/,
    )
    expect(await group.project.run("backup", "bank.backup")).toMatchObject({ code: 0 })
    expect([group.outcomes(), group.moves().length]).toEqual([[1], 1])
  })

  it("loses the log's leadership if it is starved, together with the truncation service", async () => {
    await using group = await start()
    await sleep(3000) // the service starts
    const units = ["server-n0", "replica-r0", "truncation"]
    using _ = await afflict(
      "starved",
      units.flatMap((unit) => group.supervisor.process(unit).pid ?? []),
    )
    await expect
      .poll(group.moves, POLL)
      .toEqual([expect.stringMatching(/Reason: server n0 is slow, .* from its processor/)])
    await expect.poll(group.isWell, POLL).toBe(true)
    expect(group.outcomes()).toEqual([1])
  })

  it("is left by connections and readers if it is a starved follower", async () => {
    await using group = await start()
    using _ = await group.afflict(1, "starved")
    await expect.poll(() => group.supervisor.output["replica-r2"], POLL).toMatch(/"server-slow".*"n1"/)
    await expect.poll(group.isWell, POLL).toBe(true)
    expect([group.outcomes(), group.moves()]).toEqual([[1], []])
  })

  it("is not ready, and loses its multi-master callers, while its disk hangs", async ({ skip }) => {
    skip(obstacleTo("hung-disk") !== undefined, obstacleTo("hung-disk"))
    await using group = await start(MULTI_MASTER)
    const { healthPort } = parse(readFileSync(group.project.path("lockstep.yaml"), "utf8")).replicas[0]
    const readiness = async () => {
      const response = await fetch(`http://localhost:${healthPort}/ready`)
      return `${response.status} ${await response.text()}`
    }
    {
      using _ = await group.afflict(0, "hung-disk")
      await expect.poll(readiness, POLL).toMatch(/^503 .*its disk has not answered/)
      await expect.poll(group.isWell, POLL).toBe(true)
      expect((await group.project.run("status")).stdout).toContain("the disk of replica r0 is slow")
    }
    await expect.poll(readiness, POLL).toMatch(/^200 /)
    expect(group.outcomes().filter((outcome) => outcome !== "OutcomeUnknown")).toEqual([1])
  })
})

it("moves no leader while all disks are slow", { timeout: 180_000 }, async ({ skip }) => {
  skip(obstacleTo("slow-disk") !== undefined, obstacleTo("slow-disk"))
  await using group = await start()
  using _ = await afflict("slow-disk", group.serverPids)
  await sleep(20_000)
  expect([group.isWell(), group.moves()]).toEqual([false, []])
})
