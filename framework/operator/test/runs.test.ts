import type { RunSummary } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { agreeOnRuns } from "../src/readers/outbox/agreement.ts"

it("a listing of a busy partition has only the runs that a quorum describes alike", () => {
  const runOf = (token: string, state: RunSummary["state"] = "running"): RunSummary => {
    return { id: token, token, type: "Nap", key: "k", workflow: "take", version: 1, state, startedMs: 0 }
  }
  const pages = [
    [runOf("invented"), runOf("invented"), runOf("a", "failed")],
    [runOf("a"), runOf("b")],
    [runOf("a"), runOf("b", "completed")],
  ].map((runs, index) => [`r${index}`, { runs, isLast: true }] as const)
  expect(agreeOnRuns(new Map(pages), 2)).toEqual({ runs: [runOf("a")], isLast: true })
  expect(agreeOnRuns(new Map(pages.slice(0, 1)), 2)).toBeUndefined()
})
