import { beforeAll, describe, expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays, SLICES } from "./slices.ts"
import type { Done } from "./worker.ts"

const slice = SLICES["multi-master"].long

describe("the multi-master mode in hundreds of simulated worlds", () => {
  let done: Done
  beforeAll(() => {
    done = runJob(slice)
  }, 900_000)

  it("breaks no rule, and is deterministic", () => {
    const { totals } = done
    expect(replays(done, slice)).toEqual([])
    expect(totals.repeated).toBe(2)
    expect(totals.answered).toBeGreaterThan(15_000)
  })

  it("settles a command in doubt after a peer has lost records that it had reported", () => {
    expect(runJob({ ...slice, from: 1718, count: 1 }).failed).toEqual([])
  })

  it("does not let queries starve a command while the window is full", () => {
    expect(runJob({ ...slice, from: 3699, count: 1 }).failed).toEqual([])
  })

  it("explains a timeout at a replica that is behind the session", () => {
    expect(runJob({ ...slice, from: 8110, count: 1 }).failed).toEqual([])
  })

  it("explains a timeout at a replica that catches up with the session too late", () => {
    expect(runJob({ ...slice, from: 424_242_001_128, count: 1 }).failed).toEqual([])
  })

  it("encounters every kind of fault", () => {
    const kinds = Object.keys(done.totals.faults)
    expect(kinds.filter((kind) => kind.startsWith("message "))).toHaveLength(3)
    expect(kinds.filter((kind) => !kind.includes(" "))).toHaveLength(24)
  })
})
