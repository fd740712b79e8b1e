import {
  Command,
  Query,
  Replicated,
  runningUserCode,
  runUserCode,
  UserCodeFailure,
  userCodeProgress,
} from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode, Stage } from "./stage.ts"

const seen: Array<unknown> = []
const note = (): boolean => seen.push(runningUserCode()) > 0

@Replicated({ name: "Probe", version: 1, mode })
class Probe {
  isNoted = note()

  @Command({ args: [z.number().refine(note)] })
  change(_amount: number): void {
    note()
  }

  @Query()
  read(): void {
    note()
  }
}

const site = { kind: "effect", isDeterministic: false, type: "Order", key: "7", member: "ship" } as const

describe("the entry point for user code", () => {
  it("names the code that is running, and counts each entry", () => {
    const stage = new Stage("guarded", Probe)
    stage.callKey(Probe, "bob", "read") // the first view of a class constructs trial instances
    seen.length = 0
    const before = userCodeProgress[0] ?? 0
    stage.call(Probe, "change", 1)
    stage.call(Probe, "read")
    expect(seen).toEqual([
      { kind: "schema", type: "Probe", key: undefined, member: "change" },
      { kind: "constructor", type: "Probe", key: "alice", member: undefined },
      { kind: "command", type: "Probe", key: "alice", member: "change" },
      { kind: "query", type: "Probe", key: "alice", member: "read" },
    ])
    expect([userCodeProgress[0], runningUserCode()]).toEqual([before + 4, undefined])
  })

  it("returns what the code has thrown, and names the outer code again", () => {
    const [failure, outer] = runUserCode(site, () => [
      runUserCode({ ...site, key: "8" }, () => JSON.parse("{")),
      runningUserCode()?.key,
    ]) as [unknown, string]
    expect([UserCodeFailure.is(failure) && failure.error, outer]).toEqual([expect.any(SyntaxError), "7"])
  })

  it("shares its state with another copy of the framework", async () => {
    const path = "../src/user-code.ts?copy"
    const copy = await import(path)
    expect(copy.runUserCode).not.toBe(runUserCode)
    expect(copy.userCodeProgress).toBe(userCodeProgress)
    expect(copy.runUserCode(site, runningUserCode)).toMatchObject({ kind: "effect", key: "7" })
  })
})
