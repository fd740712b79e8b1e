import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it } from "vitest"
import { bundledLibraries } from "../infra/vitest/libraries.ts"

it("renews the libraries' bundle although Vitest's cache answers every import", async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "lockstep-libraries-"))
  const chunk = join(folder.path, "core.js")
  writeFileSync(chunk, "// the sources of an earlier run")
  const context = { vitest: { config: { watch: false } }, defineCacheKeyGenerator: () => {} }
  await Reflect.apply(bundledLibraries(folder.path).configureVitest as () => unknown, undefined, [context])
  expect(readFileSync(chunk, "utf8")).toContain("function invariant(")
})
