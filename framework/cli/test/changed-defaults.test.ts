import {
  Command,
  primaryBackup,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { expect, it } from "vitest"
import { z } from "zod"
import { changedDefaultsOf } from "../src/upgrade/earlier/changed-defaults.ts"

@Replicated({ name: "Login", messaging: true })
class Login {
  @Command({ allow: ["web"] })
  attempt(): void {}

  @Command({ transaction: "group" })
  move(): void {}

  @Query({ returns: z.void() })
  read(): void {}

  @Workflow()
  *remind(_context: WorkflowContext): Steps<void> {}

  @Workflow({ onFailure: "fail" })
  *expire(_context: WorkflowContext): Steps<void> {}
}

@Replicated({ name: "Stock", onError: "keep", mode: primaryBackup({ replication: "synchronous" }) })
class Stock {
  @Command()
  take(): void {}
}

const linesFor = (...replicas: Array<object>) =>
  changedDefaultsOf({ before: { replicas }, deployment: { classes: { actors: [Login, Stock] } } } as never)

it("lists each class and method whose default changes, while a replica runs 0.3.0", () => {
  expect(linesFor({ semantics: 6 }, {})).toEqual([
    expect.stringMatching(/^Login \(attempt\): a command that throws .* onError: "keep"\.$/),
    expect.stringMatching(/^Login \(remind\): .* onFailure: "fail"\.$/),
    expect.stringMatching(/^Login \(attempt\): .* events: \{ allow \}\.$/),
    expect.stringMatching(/^Login \(read\): .* only the fields that `returns` declares/),
    expect.stringMatching(/^Stock \(take\): .* inSyncMin: 1\.$/),
  ])
})

it("lists nothing once every replica runs this version", () => {
  expect(linesFor({ semantics: 6 }, { semantics: 6 })).toEqual([])
})
