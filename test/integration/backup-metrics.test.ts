import { GroupName } from "@lockstep/core"
import { openConnection, startServer, writeBackupTime } from "@lockstep/nats"
import { Command, host, Replicated, stateMachine } from "lockstep"
import { expect, it } from "vitest"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import { Meters } from "../telemetry/meters.ts"
import { values } from "../telemetry/points.ts"

@Replicated({ name: "Bell", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Bell {
  @Command()
  ring(): void {}
}

it("a replica exports the age of its group, and then that of the last backup", async () => {
  await using meters = new Meters()
  await using server = await startServer()
  const [servers, soon] = [server.url, { timeout: 30_000 }]
  await using _ = await host({
    servers,
    replica: "r0",
    actors: [Bell],
    create: { replicas: ["r0"] },
    backupEveryMs: 100,
  })
  const ageHours = async () => Math.round(Number((await values(meters, METRICS.backupAge))["r0"]) / 3600)
  await expect.poll(ageHours, soon).toBe(0)
  await using connection = await openConnection({ servers, name: "backup" })
  await writeBackupTime(connection, GroupName("main"), Date.now() - 5 * 3_600_000)
  await expect.poll(ageHours, soon).toBe(5)
  expect(await values(meters, METRICS.backupInterval)).toEqual({ r0: 0.1 })
})
