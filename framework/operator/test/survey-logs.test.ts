import { openConnection, startServer } from "@lockstep/nats"
import { expect, it } from "vitest"
import { readLogs } from "../src/readers/status/survey-logs.ts"

const CURRENT = { current: true, active: 1e6 }

// A real server gives these answers only under load. The test therefore answers for a JetStream domain of its own.
it.each([
  ["answered a moment ago", { active: 1e6 }, true],
  ["answered while the leader was reporting", { active: 0 }, true],
  ["has been silent for a minute", { active: 60e9 }, false],
  ["is offline", { active: 0, offline: true }, false],
])("decides whether to wait for a trailing copy whose server %s", async (_, follower, isAwaited) => {
  await using server = await startServer()
  const options = { servers: server.url, name: "test", jetStreamDomain: "staged" }
  await using connection = await openConnection(options, undefined, "messages")
  const answers = [{ current: false, lag: 1, ...follower }]
  connection.nats.subscribe("$JS.staged.API.STREAM.INFO.*", {
    callback: (_error, request) => {
      const replicas = [
        { name: "n1", ...CURRENT },
        { name: "n2", ...(answers.shift() ?? CURRENT) },
      ]
      request.respond(
        JSON.stringify({
          config: { num_replicas: 3 },
          state: { first_seq: 1, last_seq: 7, bytes: 100 },
          cluster: { name: "test", leader: "n0", replicas },
        }),
      )
    },
  })
  const [log] = await readLogs(connection, { group: "main", partitions: 1 }, 30_000)
  expect(log?.copies.map(({ isCurrent }) => isCurrent)).toEqual([true, true, isAwaited])
})
