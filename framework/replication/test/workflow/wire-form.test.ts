import { encode, NO_VALUES, OpaqueValue, valueClass } from "@lockstep/core"
import { expect, it } from "vitest"
import { encodeChannelPacket } from "../../src/messaging/delivery/packet.ts"
import { CHANNEL_START, createBatch } from "../../src/outbox/batch.ts"
import { WireFormatByte } from "../../src/wire/formats.ts"
import { FlowWorld } from "./flow-world.ts"
import { type Body, near } from "./flow.ts"

const url = valueClass(URL, { name: "URL", encode: ({ href }) => href, decode: (text) => new URL(text) })

function setting(value: unknown): Record<string, Body> {
  return {
    *main(context) {
      yield* near(context).set(value)
      return yield* context.run("last", () => "done")
    },
  }
}

it("a history identifies a step's arguments whatever the order of their keys", () => {
  const world = new FlowWorld(setting({ z: Buffer.of(1), a: 2 }))
  const id = world.start()
  world.restart(setting({ a: 2, z: Uint8Array.of(1) }))
  world.cancel(id)
  expect(world.status(id).state).not.toBe("suspended")
})

it.each([
  [4, "az az"],
  [5, "za za"],
])("a run that began under rules %i sees the keys %s", (semantics, keys) => {
  const world = new FlowWorld({
    *child(context) {
      yield* near(context).set(1)
      return { z: 1, a: 2 }
    },
    *main(context, self) {
      yield* context.until(() => self.value)
      const results = [
        yield* near(context).go("child", null),
        yield* context.run("rank", () => ({ z: 1, a: 2 })),
      ]
      return results.map((one) => Object.keys(Object(one)).join("")).join(" ")
    },
  })
  world.useRules(semantics)
  const id = world.start()
  world.useRules(5)
  world.call("set", "a", true)
  world.attempt("rank").end()
  expect(world.result(id)).toBe(keys)
})

it("a class with `values` keeps them under rules 4, and earlier clients get a run's bare result", () => {
  const main: Body = function* (context) {
    return new URL("/b", yield* context.run("link", () => new URL("a://host")))
  }
  const world = new FlowWorld({ main }, { values: [url] })
  world.useRules(4)
  const id = world.start()
  world.attempt("link").end()
  expect(world.result(id)).toEqual(new OpaqueValue("URL", "a://host/b"))
  world.near.renewClient(undefined, "crqhm0_0")
  expect(world.result(id)).toBe("a://host/b")
})

it("rules 4 ignore an effect's result with a new tag", () => {
  const world = new FlowWorld(setting(1))
  world.useRules(4)
  const id = world.start()
  const outcome = Buffer.concat([Buffer.of(0), encode({ z: 1, a: 2 }, "value", NO_VALUES.wire)])
  world.report(`replica.${world.attempt("last").replica}`, id, { step: 2, outcome })
  expect(world.status(id).state).toBe("running")
})

it("a message with a new tag travels in a packet that earlier versions drop", () => {
  const world = new FlowWorld({})
  const args = encode([{ z: 1, a: 2 }], "value", NO_VALUES.wire)
  const route = { senderType: "Far", senderKey: "x", type: "Flow", key: "a", member: "set" }
  const batch = createBatch(CHANNEL_START, 1, [
    { ...route, kind: "message", args, trace: "", hops: 0, missed: 0 },
  ])
  const bytes = encodeChannelPacket({ _tag: "Copies", epoch: 1, batches: [batch.bytes] })
  expect([...bytes.subarray(0, 2)]).toEqual([0x64, WireFormatByte.ChannelPacket])
  for (const replica of world.far.names) world.deliver({ from: world.far, replica, bytes })
  world.advance(500)
  const { inbound, deadLetterCount } = world.near.outbox
  expect([inbound.cursorOf(world.far.membership).number, deadLetterCount]).toEqual([1, 0])
})
