import { SIMULATED_MODES } from "@lockstep/testing"
import { REPLICATIONS } from "../chaos/primary-backup/actors.ts"

/** One command of a soak. */
export type Step = FixedStep | TimedStep

/** A step that takes as long as its work needs. */
export interface FixedStep {
  readonly _tag: "Fixed"
  readonly name: string
  readonly command: string
}

/** A step that finds new work until its time is over. */
export interface TimedStep {
  readonly _tag: "Timed"
  readonly name: string
  readonly command: (minutes: number) => string
}

/** The least time that a timed step gets, even if the soak's time is over. */
const STEP_MINUTES_MIN = 0.1

/** An estimate of the whole soak on two cores, if each timed step gets the least time. */
export const SOAK_MINUTES_MIN = 10

export const SOAK_SEED_MAX = 999_999

/** The distance between the first simulated seeds of two soaks. No step is fast enough to cover it. */
const SEEDS_PER_SOAK = 1_000_000

/** The chaos run of a primary is measured in strikes. */
const STRIKES_PER_MINUTE = 20

/**
 * Returns the steps of the soak with this seed. The fixed steps come first, so that the timed steps can share the
 * time that is really left. The simulators come last, because they stop most punctually.
 */
export function planSoak(seed: number): ReadonlyArray<Step> {
  const chaos = (mode: string, flags: (minutes: number) => string): Step => ({
    _tag: "Timed",
    name: `chaos: ${mode}`,
    command: (minutes) => `npm run chaos -- --mode ${mode} --seed ${seed} ${flags(minutes)}`,
  })
  const simulator = (flags: string): Step => ({
    _tag: "Timed",
    name: `fresh seeds: ${flags}`,
    command: (minutes) =>
      `npm run simulate -- --mode ${flags} --first ${seed * SEEDS_PER_SOAK} --seeds ${SEEDS_PER_SOAK} --minutes ${minutes}`,
  })
  const replication = REPLICATIONS[seed % REPLICATIONS.length]
  return [
    {
      _tag: "Fixed",
      name: "fixed seeds, mutants and chaos tests",
      command: "LOCKSTEP_SOAK=1 npx vitest run --project long test/simulation/ test/chaos/",
    },
    ...["state-machine", "multi-master", "leaderless"].map((mode) =>
      chaos(mode, (minutes) => `--minutes ${minutes}`),
    ),
    chaos(
      "primary-backup",
      (minutes) => `--replication ${replication} --strikes ${Math.ceil(minutes * STRIKES_PER_MINUTE)}`,
    ),
    ...[
      ...SIMULATED_MODES.map(({ kind }) => kind),
      "state-machine --rate-limited",
      "state-machine --stuck-calls",
      "primary-backup --unmounted",
    ].map(simulator),
  ]
}

/** Returns the command of `step`. A timed step shares `minutesLeft` with the timed steps among `later`. */
export function commandOf(step: Step, later: ReadonlyArray<Step>, minutesLeft: number): string {
  if (step._tag === "Fixed") return step.command
  const minutes = minutesLeft / (1 + later.filter(({ _tag }) => _tag === "Timed").length)
  return step.command(Number(Math.max(STEP_MINUTES_MIN, minutes).toFixed(2)))
}
