import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { inMemory } from "./in-memory.ts"
import { HostEventLogger } from "../../framework/runtime/src/telemetry/logs/records.ts"

const { records } = inMemory()

it("a channel that stalls and resumes is logged with its receiving partition", () => {
  const partition = Partition(0)
  const logger = new HostEventLogger({ group: GroupName("shop"), partition, replica: ReplicaId("r0") })
  logger.event({ event: "channel-stalled", partition, to: "bank/1", detail: "No receiver answers" })
  logger.event({ event: "channel-resumed", partition, to: "bank/1" })
  const attributes = { "lockstep.channel": "bank/1", "lockstep.group": "shop", "lockstep.replica": "r0" }
  expect(records.getFinishedLogRecords()).toMatchObject([
    { eventName: "lockstep.channel.stalled", severityText: "WARN", body: "No receiver answers", attributes },
    { eventName: "lockstep.channel.resumed", severityText: "INFO", attributes },
  ])
})

it("a stuck call and its skip are logged as errors", () => {
  const partition = Partition(0)
  const logger = new HostEventLogger({ group: GroupName("shop"), partition, replica: ReplicaId("r0") })
  const call = { partition, target: "Report/count", seq: 18, index: 0, cause: "time" } as const
  logger.event({ event: "stuck", ...call, error: "a command of Report.count is stuck" })
  logger.event({ event: "skipped", ...call })
  expect(records.getFinishedLogRecords().slice(-2)).toMatchObject([
    { eventName: "lockstep.call.stuck", severityText: "ERROR", body: "a command of Report.count is stuck" },
    {
      eventName: "lockstep.call.skipped",
      severityText: "ERROR",
      body: expect.stringContaining("Report/count"),
    },
  ])
})
