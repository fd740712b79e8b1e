import { setTimeout as sleep } from "node:timers/promises"
import type { Client } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { expectEqual, ledgers, Load } from "./load.ts"

describe("one faulty replica of three is masked", () => {
  let group: ProcessGroup
  let client: Client
  beforeAll(async () => {
    group = await ProcessGroup.start(ledgers())
    client = await group.connect()
  })
  afterAll(async () => {
    await client.close()
    await group[Symbol.asyncDispose]()
  })

  it("when each is killed with SIGKILL in turn, and recovers by replay", async () => {
    const load = new Load(client)
    for (const replica of group.replicas) {
      await load.progress(100)
      await replica.kill()
      await load.progress(100)
      await replica.start()
    }
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    expect(client.counts.dissents.size).toBe(0)
  })

  it("when each is paused with SIGSTOP in turn, and catches up", async () => {
    const load = new Load(client)
    for (const replica of group.replicas) {
      await load.progress(100)
      replica.pause()
      await load.progress(100)
      await sleep(500)
      replica.resume()
    }
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    expect(client.counts.dissents.size).toBe(0)
  })

  it("and identified when it starts to return wrong results", async () => {
    // The shared log may have a checkpoint by now, at which a faulty replica would halt before it votes.
    await using fresh = await ProcessGroup.start(ledgers({ r0: "value" }))
    await using caller = await fresh.connect()
    const load = new Load(caller)
    await load.progress(450)
    await load.stopAndCheck()
    expect([...caller.counts.dissents.keys()]).toEqual(["r0"])
  })
})
