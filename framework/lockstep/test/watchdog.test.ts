import { expect, it } from "vitest"
import { Command, connect, type HostEvent, primaryBackup, Replicated, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"

it.each([
  ["stateMachine", stateMachine({ faults: 0, faultModel: "crash" })],
  ["primaryBackup", primaryBackup({ replication: "synchronous", replicas: 1, timing: { leaseMs: 60_000 } })],
])("develop() only reports a slow call under %s, which goes on and is not refused later", async (_, mode) => {
  const stuck: Array<HostEvent> = []
  const reported = new Int32Array(new SharedArrayBuffer(4))
  @Replicated({ name: "Report", version: 1, mode })
  class Report {
    @Command()
    render(): string {
      // The optimiser would read a plain variable only once. The bound ends the test if no report comes.
      for (let turn = 0; Atomics.load(reported, 0) === 0 && turn < 2e9; turn++);
      return "done"
    }
  }
  await using group = await develop([Report], {
    watchdog: { cpuMsMax: 200 },
    onEvent: (event) => event.event === "stuck" && Atomics.store(reported, 0, stuck.push(event)),
  })
  await using client = await connect({ servers: group.servers, limits: { deadlineMs: 60_000 } })
  const report = client.actor(Report, "a")
  expect([await report.render(), await report.render()]).toEqual(["done", "done"])
  const error = expect.stringMatching(/more than 200 ms .* The process is blocked .*at Report\.render/s)
  expect(stuck).toMatchObject([{ target: "Report/render", key: "a", cause: "time", error }])
})
