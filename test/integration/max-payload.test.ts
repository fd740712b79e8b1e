import { openRequestSender, openConnection } from "@lockstep/nats"
import { ask, STATUS } from "@lockstep/runtime"
import { stateMachine } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { walletIn } from "../conformance/wallet.ts"

const PAYLOAD_BYTES = 8192

let server: Server
beforeAll(async () => {
  server = await startServer({ config: `max_payload: ${PAYLOAD_BYTES}` })
})
afterAll(() => server.stop())

it("drops a message that exceeds max_payload, reports it once, and sends the next", async () => {
  const [reported, received]: [Array<string>, Array<number>] = [[], []]
  const options = { servers: server.url, name: "test" }
  await using connection = await openConnection(options, (detail) => reported.push(detail))
  connection.subscribe("topic", (_, bytes) => received.push(bytes.length))
  connection.publish("topic", Buffer.alloc(PAYLOAD_BYTES + 1))
  openRequestSender(connection, () => undefined).send("topic", Buffer.alloc(PAYLOAD_BYTES + 1), 1)
  connection.publish("topic", Buffer.alloc(PAYLOAD_BYTES))
  await vi.waitFor(() => expect(received).toEqual([PAYLOAD_BYTES]), 10_000)
  expect(reported).toEqual([
    expect.stringMatching(/a message of 8193 bytes to subject topic.*was dropped.*max_payload/),
  ])
})

it("delivers a status report that exceeds max_payload", async () => {
  await using group = await HostGroup.start([walletIn(stateMachine({ faults: 0, faultModel: "crash" }))], {
    server,
    disks: false,
    create: { partitions: 36, log: { maxBytes: 2 ** 24, maxEntryBytes: PAYLOAD_BYTES } },
  })
  await using connection = await openConnection({ servers: group.server.url, name: "test" })
  const reports = await ask(STATUS, { connection, group: "main" }, undefined, {
    replicas: ["r0"],
    timeoutMs: 30_000,
  })
  expect(JSON.stringify(reports.get("r0")).length).toBeGreaterThan(PAYLOAD_BYTES)
  expect(reports.get("r0")).toMatchObject({ replica: "r0" })
})
