import { ClientId, GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  append,
  createGroup,
  openLogAppender,
  openConnection,
  startCluster,
  streamName,
  readStreamState,
} from "@lockstep/nats"
import { setTimeout as sleep } from "node:timers/promises"
import { expect, it } from "vitest"

it("a connection stays on a healthy server when the log's leader dies", async () => {
  await using cluster = await startCluster()
  const log = { group: GroupName("g"), partition: Partition(0), writer: { client: ClientId("c") } }
  await using connection = await openConnection({ servers: cluster.urls, name: "test" })
  await createGroup(connection, {
    group: log.group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 3, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 },
    environment: "development",
    accept: [],
  })
  expect((await append(connection, log, Buffer.from("a")))._tag).toBe("Appended")
  const { hosts } = await readStreamState(connection, streamName(log.group, log.partition))
  const leader = Number(hosts[0]?.slice(1))
  const others = cluster.urls.filter((_, node) => node !== leader)
  await using caller = await openConnection({ servers: others, name: "caller" })
  let left = 0
  caller.onReconnect(() => left++)
  const appended = new Set<number>()
  const appender = openLogAppender(
    caller,
    log,
    (token, { _tag }) => void (_tag === "Appended" && appended.add(token)),
  )
  // Freeze the leader, so that the others need their full timeout to notice.
  await cluster.servers[leader]?.kill("SIGSTOP")
  for (let token = 0; appended.size === 0; token++) {
    appender.append(Buffer.from("b"), token)
    await sleep(200)
  }
  expect(left).toBe(0)
})
