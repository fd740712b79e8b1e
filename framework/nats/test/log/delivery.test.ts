import type { Msg } from "@nats-io/transport-node"
import { describe, expect, it } from "vitest"
import { parseDelivery } from "../../src/log/delivery.ts"

const delivered = (reply: string): Partial<Msg> => ({
  reply,
  subject: "cmd.main.0.client.c",
  data: new Uint8Array([7]),
})
const read = (reply: string) => parseDelivery(delivered(reply) as Msg) // no other field is read

describe("a delivery", () => {
  it.each([
    ["nine parts", "$JS.ACK.LOG_main_0.C.1.42.3.1700000000000000001.5"],
    ["eleven parts", "$JS.ACK._.hash.LOG_main_0.C.1.42.3.1700000000000000001.5"],
    ["a domain", "$JS.ACK.hub.hash.LOG_main_0.C.1.42.3.1700000000000000001.5"],
    ["more parts than are known", "$JS.ACK.hub.hash.LOG_main_0.C.1.42.3.1700000000000000001.5.more.yet"],
  ])("is parsed if its reply subject has %s", (_, reply) => {
    const entry = { seq: 42, timeNs: 1700000000000000001n, source: "client.c", payload: new Uint8Array([7]) }
    expect(read(reply)).toEqual({ ordinal: 3, pending: 5, entry })
  })

  it.each([
    "",
    "_INBOX.x",
    "$JS.ACK.LOG_main_0.C.1.42.3",
    "$JS.ACK.x.LOG_main_0.C.1.42.3.1700000000000000001.5",
    "$JS.ACK.LOG_main_0.C.1.x.3.1700000000000000001.5",
    "$JS.ACK.LOG_main_0.C.1.42.3.x.5",
  ])("is ignored without throwing if its reply subject is %j", (reply) => {
    expect(read(reply)).toBeUndefined()
  })
})
