import { expect, it } from "vitest"
import { resourceOf } from "../src/sdk.ts"
import { isExportWanted, otelVariablesOf } from "../src/telemetry.ts"

const GATEWAY = { servers: ["nats://a:4222", "nats://b:4222"], group: "bank" }
const R0 = { ...GATEWAY, replica: "r0" }

const attributesOf = (exporter: typeof R0, stated = "") =>
  resourceOf(exporter, { OTEL_RESOURCE_ATTRIBUTES: stated }).attributes

it("gives replicas of the same name in other groups or clusters other instance ids", () => {
  const own = attributesOf(R0)
  expect(own).toEqual({
    "service.instance.id": expect.stringMatching(/^bank\/r0\/[\da-f]{8}$/),
    "lockstep.replica": "r0",
  })
  expect(attributesOf({ ...R0, servers: R0.servers.toReversed() })).toEqual(own)
  expect(attributesOf({ ...R0, group: "shop" })).not.toEqual(own)
  expect(attributesOf({ ...R0, servers: ["nats://staging:4222"] })).not.toEqual(own)
})

it("keeps the operator's attributes, and its own beside malformed ones", () => {
  expect(attributesOf(R0, "service.instance.id = x%2Cy,my.lockstep.replica=z")).toEqual({
    "service.instance.id": "x,y",
    "lockstep.replica": "r0",
    "my.lockstep.replica": "z",
  })
  expect(attributesOf(R0, "a=b,c")).toEqual(attributesOf(R0))
})

it.each([
  [{}, "lockstep-replica lockstep-replica-carts lockstep-gateway"],
  [{ OTEL_SERVICE_NAME: "" }, "lockstep-replica lockstep-replica-carts lockstep-gateway"],
  [{ OTEL_RESOURCE_ATTRIBUTES: "service.name=a" }, "a a a"],
  [{ OTEL_RESOURCE_ATTRIBUTES: "service.name=a", OTEL_SERVICE_NAME: "b" }, "b b b"],
  [{ OTEL_SERVICE_NAME: "shop-{group}" }, "shop-bank shop-carts shop-gateway"],
])("with %j, names the default group, another group and the gateway %s", (env, names) => {
  const [replica, gateway] = [resourceOf(R0, env), resourceOf(GATEWAY, env)]
  expect([replica.serviceOf("bank"), replica.serviceOf("carts"), gateway.serviceOf("bank")].join(" ")).toBe(
    names,
  )
})

it.each([
  [{ OTEL_SERVICE_NAME: "a" }, false],
  [{ OTEL_EXPORTER_OTLP_ENDPOINT: " " }, false],
  [{ OTEL_TRACES_EXPORTER: "None" }, false],
  [{ OTEL_TRACES_EXPORTER: "otlp", OTEL_SDK_DISABLED: "TRUE" }, false],
  [{ OTEL_TRACES_EXPORTER: "otlp", OTEL_SDK_DISABLED: "1" }, true],
  [{ OTEL_EXPORTER_OTLP_LOGS_ENDPOINT: "http://collector" }, true],
  [{ OTEL_LOGS_EXPORTER: "console" }, true],
  [{ OTEL_CONFIG_FILE: "otel.yaml" }, true],
])("decides for %j that export is wanted: %s", (env, isWanted) => {
  expect(isExportWanted(otelVariablesOf(env))).toBe(isWanted)
})
