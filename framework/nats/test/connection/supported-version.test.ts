import { expect, it } from "vitest"
import { isSupportedServerVersion } from "../../src/connection/supported-version.mjs"

it("compares the parts of a server's version as numbers", () => {
  const supported = ["2.15.4", "2.15.4-RC.1", "2.15.10", "2.100.0", "3.0.0", "10.0.0"]
  const older = ["", "1.99.99", "2.9.25", "2.15", "2.15.0", "2.15.0-RC.2", "2.15.1", "2.15.3"]
  expect([...supported, ...older].filter(isSupportedServerVersion)).toEqual(supported)
})
