import { expect, it } from "vitest"
import { resourceAttributesOf } from "../src/telemetry.ts"

const R0 = { servers: ["nats://a:4222", "nats://b:4222"], group: "bank", replica: "r0" }

it("gives replicas of the same name in other groups or clusters other instance ids", () => {
  const own = resourceAttributesOf(R0)
  expect(own).toMatch(/^service\.instance\.id=bank\/r0\/[\da-f]{8},lockstep\.replica=r0$/)
  expect(resourceAttributesOf({ ...R0, servers: R0.servers.toReversed() })).toBe(own)
  expect(resourceAttributesOf({ ...R0, group: "shop" })).not.toBe(own)
  expect(resourceAttributesOf({ ...R0, servers: ["nats://staging:4222"] })).not.toBe(own)
})

it("keeps the operator's instance id", () => {
  expect(resourceAttributesOf(R0, "service.instance.id=x")).toBe("service.instance.id=x,lockstep.replica=r0")
})
