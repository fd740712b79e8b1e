import { SIMULATED_MODES } from "@lockstep/testing"
import { describe, expect, it } from "vitest"
import { replayCommand } from "../simulation/slices.ts"
import { commandOf, planSoak, type Step } from "./plan.ts"
import { runSoak, summaryOf } from "./run.ts"

const fixed = (name: string, command: string): Step => ({ _tag: "Fixed", name, command })
const timed: Step = { _tag: "Timed", name: "timed", command: (minutes) => `echo ${minutes}` }

describe("the plan of a soak", () => {
  const commandsOf = (seed: number): string =>
    planSoak(seed)
      .map((step) => commandOf(step, [], 1))
      .join("\n")

  it.each(SIMULATED_MODES)("gives $kind worlds that no other soak has", ({ kind }) => {
    expect(commandsOf(7)).toContain(`simulate -- --mode ${kind} --first 7000000 --seeds 1000000 --minutes 1`)
    expect(commandsOf(8)).toContain(`simulate -- --mode ${kind} --first 8000000 `)
  })

  it.each(["state-machine", "primary-backup", "multi-master", "leaderless"])("has chaos in %s", (mode) => {
    expect(commandsOf(7)).toContain(`npm run chaos -- --mode ${mode} --seed 7 `)
  })

  it("shares the remaining time among the timed steps", () => {
    expect(commandOf(timed, [timed, fixed("fixed", "true"), timed], 6)).toBe("echo 2")
  })

  it("still runs a timed step briefly once the time is over", () => {
    expect(commandOf(timed, [timed], -3)).toBe("echo 0.1")
  })
})

describe("a soak", () => {
  it("gives the last step the time that the earlier steps have left", async () => {
    const lines: Array<string> = []
    await runSoak([timed, timed], { minutes: 1000, onLine: (line) => lines.push(line) })
    const given = lines.filter((line) => /^[\d.]+$/.test(line)).map((line) => Math.round(Number(line) / 10))
    expect(given).toEqual([50, 100])
  })

  it("continues after a failure, and says how to replay the world and the step", async () => {
    const world = replayCommand(12, { mode: "state-machine", rateLimited: true })
    const failing = `echo '  replay: ${world}   (commit abc)' >&2; exit 1`
    const steps = [fixed("first", failing), fixed("killed", "kill -9 $$"), fixed("last", `echo ${world}`)]
    const results = await runSoak(steps, { minutes: 5, onLine: () => {} })
    const instant = results.map(({ name, replays }) => ({ name, replays, minutes: 0 }))
    expect(summaryOf(instant, 5).split("\n")).toEqual([
      "  FAILED    0.0 min  first",
      "      replay: npm run simulate -- --mode state-machine --rate-limited --seed 12",
      `      replay: ${failing}`,
      "  FAILED    0.0 min  killed",
      "      replay: kill -9 $$",
      "  passed    0.0 min  last",
      "1 of 3 steps passed, in 0.0 minutes.",
    ])
  })

  it("says when it has overrun", () => {
    expect(summaryOf([{ name: "slow", minutes: 9, replays: [] }], 2)).toContain(
      "in 9.0 minutes. That is more than the 2 given",
    )
  })
})
