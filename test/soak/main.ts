import { randomInt } from "node:crypto"
import { commandLine, commit, misuse, positive } from "../command-line.ts"
import { planSoak, SOAK_MINUTES_MIN, SOAK_SEED_MAX } from "./plan.ts"
import { runSoak, summaryOf } from "./run.ts"

const USAGE = `
Looks for rare bugs, for longer than CI can.

  npm run soak -- [--minutes N] [--seed N]

  --minutes N   how long the whole soak should take (default: 20)
  --seed N      chooses the fresh worlds and faults, from 1 to ${SOAK_SEED_MAX} (default: a random one)

First come the simulators' fixed seeds with their full coverage floors, all mutants, and the chaos tests of the long
suite. A chaos run of each mode and fresh seeds of each simulator then share the remaining time equally.
No step is ever left out, so a soak takes at least about ${SOAK_MINUTES_MIN} minutes on two cores.

The exit code is 1 if a step failed. The summary then gives the commands that replay each failure.
`
const { values: options } = commandLine(USAGE, {
  options: {
    minutes: { type: "string", default: "20" },
    seed: { type: "string", default: String(1 + randomInt(SOAK_SEED_MAX)) },
  },
})
const minutes = positive("minutes", options.minutes)
const seed = positive("seed", options.seed)
if (!Number.isInteger(seed) || seed > SOAK_SEED_MAX)
  misuse(`--seed must be a whole number from 1 to ${SOAK_SEED_MAX}, not ${options.seed}.`)
const heading = `npm run soak -- --minutes ${minutes} --seed ${seed}   (commit ${commit()})`

print(heading)
if (minutes < SOAK_MINUTES_MIN)
  print(
    `No step is left out, so this soak will overrun. It needs about ${SOAK_MINUTES_MIN} minutes on two cores.`,
  )
const results = await runSoak(planSoak(seed), { minutes, onLine: print })
print(`\n${heading}\n${summaryOf(results, minutes)}`)
process.exitCode = results.some(({ replays }) => replays.length > 0) ? 1 : 0

function print(line: string): void {
  process.stdout.write(`${line}\n`)
}
