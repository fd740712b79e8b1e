import { expect, it } from "vitest"
import { CatchUpRounds } from "../../src/storage/catch-up-rounds.ts"

/** Returns rounds whose divider has scanned its first checkpoint, and has requested another. */
function scanned(): CatchUpRounds {
  const rounds = new CatchUpRounds()
  rounds.taken(1_000_000)
  rounds.isDue(true, 0)
  return rounds
}

it("requests a checkpoint before the scan, repeats a lost request, and requests none during the scan", () => {
  const rounds = new CatchUpRounds()
  expect([0, 100, 500].map((nowMs) => rounds.isDue(false, nowMs))).toEqual([true, false, true])
  expect(rounds.mayScan).toBe(false)
  rounds.taken(10)
  expect([rounds.mayScan, rounds.isDue(false, 5000), rounds.hasConverged]).toEqual([true, false, false])
})

it("follows a large checkpoint with another at once, and converges with a small one", () => {
  const rounds = scanned()
  rounds.taken(50_000)
  expect([rounds.isDue(true, 1), rounds.hasConverged]).toEqual([true, false])
  rounds.taken(100)
  expect([rounds.isDue(true, 2), rounds.hasConverged]).toEqual([false, true])
  expect(rounds.isDue(true, 501)).toBe(true)
})

it("converges after five checkpoints, if the callers keep them large", () => {
  const rounds = scanned()
  const converged = [1, 2, 3, 4, 5].map((nowMs) => {
    rounds.taken(50_000)
    rounds.isDue(true, nowMs)
    return rounds.hasConverged
  })
  expect(converged).toEqual([false, false, false, false, true])
})
