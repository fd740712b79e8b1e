import { describe, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { expectEqual, ledgers, Load } from "./load.ts"

describe("a nats-server that is killed", () => {
  it("loses or duplicates no acknowledged command across several kills and restarts", async () => {
    await using group = await ProcessGroup.start(ledgers())
    await using client = await group.connect()
    const load = new Load(client)
    for (let round = 0; round < 3; round++) {
      await load.progress(100)
      await group.server.kill("SIGKILL")
      await group.server.restart()
    }
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
  })
})
