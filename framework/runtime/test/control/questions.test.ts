import { ClientId, GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  type Connection,
  createGroup,
  type GroupDescriptor,
  openConnection,
  startServer,
} from "@lockstep/nats"
import { afterAll, expect, it, vi } from "vitest"
import { requestOffers } from "../../src/backup/offers.ts"
import { encodeDescriptionRequest } from "../../src/description/description-requests.ts"
import { readReportedFacts } from "../../src/group/group-facts.ts"
import { encodeActivityQuery } from "../../src/host/activity-server.ts"
import { askReplicas } from "../../src/inspection/channel.ts"
import { encodeOutboxQuery } from "../../src/reports/outbox-query.ts"
import { encodeHandOverRequest } from "../../src/transport/hand-over-request.ts"
import {
  descriptionRequestSubject,
  handOverSubject,
  statusRequestSubject,
} from "../../src/transport/subjects.ts"

// Replicas and operators of every release exchange these bytes. Never change a pinned value.

const { ID, CLIENT } = vi.hoisted(() => ({
  ID: "00000000-0000-4000-8000-000000000000",
  CLIENT: `c${"ab".repeat(12)}`,
}))
vi.mock("node:crypto", async (original) => ({ ...(await original<object>()), randomUUID: () => ID }))

const server = await startServer()
const connection: Connection = await openConnection({ servers: server.url, name: "test" })
const [group, partition, r0] = [GroupName("shop"), Partition(0), ReplicaId("r0")]
const descriptor: GroupDescriptor = await createGroup(connection, {
  group,
  replicas: [r0],
  partitions: 1,
  checkpointEveryBatches: 100,
  log: { copies: 1, maxBytes: 1024 ** 2 * 16, maxEntryBytes: 1024 * 64 },
  environment: "development",
  accept: [],
})
afterAll(async () => {
  await connection.close()
  await server[Symbol.asyncDispose]()
})

/** Returns the subject and the payload of the first request that `send` publishes. */
async function requestOf(send: () => unknown): Promise<ReadonlyArray<string>> {
  const seen: Array<ReadonlyArray<string>> = []
  const stop = connection.subscribe(">", (subject, bytes) => {
    if (!subject.startsWith("_")) seen.push([subject, Buffer.from(bytes).toString("latin1")])
  })
  await send()
  await expect.poll(() => seen).not.toHaveLength(0)
  await connection.flush()
  stop()
  return seen[0] ?? []
}

const asked = { replicas: [r0], timeoutMs: 20 }
const status = statusRequestSubject(group)
const question = { _tag: "DeadLetters", after: 3 } as const

const SENDERS = {
  status: () => readReportedFacts(connection, group),
  outbox: () =>
    connection.publish(status, encodeOutboxQuery({ query: ID, partition, appliedMin: 7, question })),
  activity: () =>
    connection.publish(status, encodeActivityQuery({ query: ID, activity: {} }, connection, descriptor)),
  description: () =>
    connection.publish(
      descriptionRequestSubject(group, r0),
      encodeDescriptionRequest(ClientId(CLIENT), "0f"),
    ),
  operatorDescription: () => connection.publish(status, encodeDescriptionRequest(ClientId(CLIENT))),
  offer: () => requestOffers(connection, { _tag: "Compact", partition, seq: 9 }, { group, ...asked }),
  inspection: () =>
    askReplicas({ connection, group: descriptor, partition }, { _tag: "Evidence", seq: 5 }, asked),
  handOver: () => connection.publish(handOverSubject(group, partition), encodeHandOverRequest(r0)),
}

it.each([
  ["status", "status.shop", ID],
  [
    "outbox",
    "status.shop",
    `{"query":"${ID}","partition":0,"appliedMin":7,"question":{"_tag":"DeadLetters","after":3}}`,
  ],
  ["activity", "status.shop", `{"query":"${ID}","activity":{}}`.padEnd(65)],
  ["description", "ask.shop.api.r0", `describe ${CLIENT} 0f`.padEnd(65)],
  ["operatorDescription", "status.shop", `describe ${CLIENT}`.padEnd(65)],
  ["offer", "transfer.shop.offer.r0.gate", `{"id":"${ID}","_tag":"Compact","partition":0,"seq":9}`],
  [
    "inspection",
    "transfer.shop.inspect-0.r0.gate",
    `\x10\x02\v\x02id\v$${ID}\v\bquestion\r\x19\x10\x02\v\x04_tag\v\bEvidence\v\x03seq\x04\x05`,
  ],
  ["handOver", "operator.shop.0", "\x10\x01\v\nhandOverTo\v\x02r0"],
] as const)("the %s request keeps its subject and its bytes", async (name, subject, payload) => {
  expect(await requestOf(SENDERS[name])).toEqual([subject, payload])
})
