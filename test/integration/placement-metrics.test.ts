import { Command, Replicated, stateMachine } from "lockstep"
import { placeGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import { HostGroup } from "../groups/hosts.ts"
import { Meters } from "../telemetry/meters.ts"
import { values } from "../telemetry/points.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })

@Replicated({ name: "Bell", version: 1, mode })
class Bell {
  @Command()
  ring(): void {}
}

it("a replica's gauges go to 0 when the partition has moved away", async () => {
  await using meters = new Meters()
  await using group = await HostGroup.start([Bell])
  await using client = await group.connect()
  await client.actor(Bell, "a").ring()
  await expect.poll(() => values(meters, METRICS.actors)).toMatchObject({ r0: 1 })
  await group.startAll(["r9"])
  await placeGroup({ servers: group.server.url, mode, voters: 1, replicas: ["r9"] })
  await expect.poll(() => values(meters, METRICS.actors)).toMatchObject({ r0: 0, r9: 1 })
})
