import { ClientId, encode, GroupName, initialRoster, Partition, ReplicaId, sliceOf } from "@lockstep/core"
import { DEFAULT_CLIENT_LIMITS, primaryBackup } from "@lockstep/replication"
import { expect, it } from "vitest"

it("a client reads the roster as soon as none of the voters that it knows has answered", () => {
  const client = primaryBackup({ replication: "synchronous" }).client({
    group: GroupName("main"),
    partition: Partition(0),
    logId: "log",
    client: ClientId("c"),
    limits: DEFAULT_CLIENT_LIMITS,
    roster: initialRoster(["r0", "r1"].map(ReplicaId)),
  })
  client.step({
    _tag: "Submit",
    calls: [{ type: "A", key: "a", member: "m", trace: undefined, args: sliceOf(encode([])) }],
    nowMs: 0,
  })
  expect(client.step({ _tag: "Flush", nowMs: 0 })).not.toContainEqual({ _tag: "Refresh" })
  expect(client.step({ _tag: "Tick", nowMs: 100 })).toContainEqual({ _tag: "Refresh" })
})
