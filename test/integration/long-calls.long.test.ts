import { OutcomeUnknown } from "lockstep"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Ledger } from "./long-calls-actors.ts"

const SOON = { timeout: 90_000, interval: 250 }

async function start() {
  const stack = new AsyncDisposableStack()
  const module = new URL("long-calls-actors.ts", import.meta.url)
  const group = stack.use(await ProcessGroup.start({ module, names: ["r0", "r1", "r2"], disks: true }))
  const client = stack.adopt(await group.connect({ limits: { deadlineMs: 60_000 } }), (one) => one.close())
  const terms = () => group.replica("r0").log.filter(({ event }) => event === "reign").length
  await client.actor(Ledger, "a").read(0)
  const before = terms()
  return Object.assign(stack, { client, failovers: () => terms() - before })
}

// Each bound allows for two failovers that a busy machine causes.
describe("a primary's call of two leases", { timeout: 180_000 }, () => {
  it.each([
    { how: "computes", keys: ["b", "c", "d", "e"], failoversMax: 5 },
    { how: "blocks", keys: ["b"], failoversMax: 8 },
  ] as const)("is executed once as a timer that $how", async ({ how, keys, failoversMax }) => {
    await using rig = await start()
    await rig.client.actor(Ledger, "a").schedule(keys, how)
    const closings = () => Promise.all(keys.map((key) => rig.client.actor(Ledger, key).read(0)))
    await expect.poll(closings, SOON).toEqual(keys.map(() => 1))
    expect(rig.failovers()).toBeLessThanOrEqual(failoversMax)
  })

  it("is answered as a query", async () => {
    await using rig = await start()
    expect(await rig.client.actor(Ledger, "a").read(2000)).toBe(0)
    expect(rig.failovers()).toBeLessThanOrEqual(5)
  })

  it("is executed once as a command whose caller retries", async () => {
    await using rig = await start()
    const settled = (call: Promise<unknown>) => call.catch((error: unknown) => error)
    let result = await settled(rig.client.actor(Ledger, "a").close("computes"))
    while (result instanceof OutcomeUnknown) result = await settled(rig.client.retry(result))
    expect(result).toBe(1)
    expect(rig.failovers()).toBeLessThanOrEqual(5)
  })
})
