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
