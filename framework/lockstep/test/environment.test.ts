import { ConfigProvider, Effect } from "effect"
import { fromEnvironment } from "lockstep/effect"
import { expect, it } from "vitest"

const read = (env: Record<string, string>) =>
  Effect.runSync(fromEnvironment.parse(ConfigProvider.fromEnv({ env: { LOCKSTEP_SERVERS: "a", ...env } })))

it("reads keys and certificates from the environment, and enables no TLS without them", () => {
  expect(read({})).toEqual({ servers: ["a"] })
  expect(read({ LOCKSTEP_KEY_FILE: "shop.key", LOCKSTEP_TLS_CA_FILE: "ca.pem" })).toEqual({
    servers: ["a"],
    keyFile: "shop.key",
    tls: { caFile: "ca.pem" },
  })
})
