import { type ActorContext, Command, determinismGuard, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { expect, it } from "vitest"
import { createInMemoryClient } from "../../src/index.ts"
import { UsageMeter } from "../../src/watchdog/usage-meter.ts"

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

it("the calls of a transaction share one limit of time, although each copies its actor", async () => {
  const meter = new UsageMeter({ cpuMsMax: 100 })
  const verdicts = new Set<unknown>()
  const work = (): void => {
    meter.check()
    for (const untilMs = cpuMs() + 30; cpuMs() < untilMs;) continue
    verdicts.add(meter.check())
  }

  @Replicated({ name: "Worker", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
  class Worker {
    @Command()
    work(): void {
      determinismGuard.suspended(work)
    }

    @Command({ transaction: "group" })
    delegate(context: ActorContext): void {
      for (const key of "bcde") context.call(Worker, key).work()
    }
  }
  await using client = createInMemoryClient([Worker])
  for (const key of "bcde") await client.actor(Worker, key).work()
  expect(verdicts.has("time")).toBe(false)
  await client.actor(Worker, "a").delegate()
  expect(verdicts.has("time")).toBe(true)
})

it("counts the buffers that a call holds, and none that it has dropped", () => {
  // The buffers exceed the largest limit of a first round. Nothing touches them, so they take no real memory.
  const buffers: Array<Buffer> = []
  const allocate = () => buffers.push(...Array.from({ length: 2400 }, () => Buffer.allocUnsafeSlow(2 ** 18)))
  for (let round = 0; round < 3; round++) {
    const meter = new UsageMeter({ cpuMsMax: Infinity })
    allocate()
    buffers.length = 0
    expect(meter.check()).toBeUndefined()
  }
  const meter = new UsageMeter({ cpuMsMax: Infinity })
  allocate()
  expect(meter.check()).toBe("memory")
})
