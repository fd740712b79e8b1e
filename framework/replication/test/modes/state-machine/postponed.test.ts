import { decodeVoteStatement, decodeVote } from "@lockstep/core"
import { expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { Cluster } from "../../harness/cluster.ts"
import { LITTLE_ROOM } from "../../harness/sessions.ts"

/** Like `Cluster.run`, but drops every vote on the command `number`. */
function runWithout(w: Cluster, number: number): void {
  w.client.flush()
  do {
    while (w.network.toLog.length > 0) w.append()
    for (const name of w.names) w.read(name)
    while (w.network.toReplica.length > 0) w.ask()
    while (w.network.toClient.length > 0) {
      const [message] = w.network.toClient
      if (message !== undefined && decodeVoteStatement(decodeVote(message.bytes).statement).number === number)
        w.network.toClient.shift()
      else w.vote()
    }
  } while (w.network.toLog.length > 0)
}

it("other calls are served while a caller keeps retrying a command that is never decided", () => {
  const w = new Cluster(byzantine, { limits: { deadlineMs: 1000 }, sessionLimits: LITTLE_ROOM })
  w.client.issue("get", "warm")
  w.run()
  const number = 2 // after the session opening and the first command
  let stuck = w.client.issue("get", "a")
  runWithout(w, number)
  for (let i = 0; i < 25; i++) {
    const other = w.client.issue("text", "a", 500_000)
    for (let tenths = 0; tenths < 15 && other.settled === 0; tenths++) {
      runWithout(w, number)
      w.tick(100)
      if (stuck.settled > 0) stuck = w.client.retry(stuck)
    }
    expect(other.outcome?._tag).toBe("Returned")
  }
  expect(stuck.outcome).toBeUndefined()
})
