import { beforeEach } from "vitest"

/** Skips the rest of a file after a failure. Its tests are steps, and each builds on those before it. */
export function stopAtFirstFailure(): void {
  let hasFailed = false
  beforeEach(({ skip, onTestFailed }) => {
    skip(hasFailed, "an earlier step has failed")
    onTestFailed(() => void (hasFailed = true))
  })
}
