import { describe, expect, it, onTestFailed } from "vitest"
import { LONE_MODES } from "../conformance/buggy.ts"
import { ON_PACKAGE, ProcessGroup } from "../groups/processes.ts"
import { accountIn, burn } from "./large-account.ts"

const SOON = { timeout: 60_000, interval: 25 }
const CPU_MS_MAX = 300

/** Returns the work that takes a sixth of the limit on this machine. */
function shortTurns(): number {
  const before = process.threadCpuUsage()
  burn(5_000_000)
  return Math.ceil((5_000_000 * (CPU_MS_MAX / 6)) / (process.threadCpuUsage(before).user / 1000))
}

/** One replica without a supervisor. Each call fails as soon as the watchdog has reported one. */
async function start(name: keyof typeof LONE_MODES) {
  const stack = new AsyncDisposableStack()
  const group = stack.use(
    await ProcessGroup.start({
      module: new URL("large-account.ts", import.meta.url),
      names: ["r0"],
      disks: true,
      settings: { watchdogCpuMsMax: CPU_MS_MAX },
      env: { ACCOUNT_MODE: name, NODE_OPTIONS: `${ON_PACKAGE} --max-old-space-size=256` },
    }),
  )
  const replica = group.replica("r0")
  const client = stack.adopt(await group.connect(), (one) => one.close())
  const stuck = () => replica.log.filter(({ event }) => event === "stuck").map(({ error }) => error)
  const account = client.actor(accountIn(LONE_MODES[name]), "a")
  const restart = async (): Promise<void> => {
    await replica.stop()
    await replica.start()
  }
  stack.adopt(
    setInterval(() => stuck().length > 0 && void client.close(), 50),
    clearInterval,
  )
  onTestFailed(() => console.error(stuck()))
  return { account, restart, stuck, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("the watchdog does not count", { timeout: 180_000 }, () => {
  it.each([
    ["stateMachine", 300_000],
    ["primaryBackup", 300_000],
    ["multiMaster", 150_000],
  ] as const)("the loading, copying and encoding of a large actor with %s", async (name, lines) => {
    await using rig = await start(name)
    for (let i = 0; i < 10; i++) await rig.account.book(lines / 10)
    await rig.restart()
    expect(await rig.account.size()).toBe(lines)
    await expect(rig.account.decline()).rejects.toMatchObject({ code: "Declined" })
    expect(await rig.account.book(1)).toBe(lines + 1)
  })

  it("the earlier calls that a rollback repeats", async () => {
    await using rig = await start("stateMachine")
    const turns = shortTurns()
    for (let i = 0; i < 20; i++) await rig.account.work(turns)
    await expect(rig.account.decline()).rejects.toMatchObject({ code: "Declined" })
  })

  it("the earlier steps that a run's replay repeats", async () => {
    await using rig = await start("stateMachine")
    const run = await rig.account.audit(20, shortTurns())
    await expect.poll(() => rig.account.size(), SOON).toBe(1)
    await rig.restart()
    await rig.account.book(1)
    expect(await run.status()).toMatchObject({ state: "completed" })
  })
})

it.each(["stateMachine", "primaryBackup", "multiMaster"] as const)(
  "the watchdog ends a value class that loops while an actor is encoded with %s",
  async (name) => {
    await using rig = await start(name)
    const startMs = performance.now()
    await expect(rig.account.bookEndless()).rejects.toMatchObject({ tookEffect: "unknown" })
    expect(performance.now() - startMs).toBeLessThan(5000) // less than Lockstep's own work may take
    expect(rig.stuck()).toEqual([expect.stringMatching(/bookEndless has taken more than 300 ms[^]*loops/)])
  },
)
