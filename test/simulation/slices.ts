import type { Done, Job } from "./worker.ts"

/** `npm run soak` sets this variable. The long slices of three modes then have more seeds, and higher floors. */
const IS_SOAK = process.env["LOCKSTEP_SOAK"] === "1"

/** Chooses between a figure of `npm run test:full` and that of `npm run soak`. */
export function bySuite({ long, soak }: { readonly long: number; readonly soak: number }): number {
  return IS_SOAK ? soak : long
}

/**
 * The seed ranges that the tests run. They are fixed, so only a code change can cause a failure. A quick test
 * runs the first seeds, and a long one continues from there.
 */
export const SLICES = {
  "state-machine": {
    quick: { from: 0, count: 40, limits: { mode: "state-machine" } },
    long: { from: 40, count: bySuite({ long: 560, soak: 960 }), limits: { mode: "state-machine" } },
  },
  "primary-backup": {
    quick: { from: 0, count: 40, limits: { mode: "primary-backup" } },
    long: { from: 40, count: bySuite({ long: 260, soak: 460 }), limits: { mode: "primary-backup" } },
  },
  "multi-master": {
    quick: { from: 0, count: 20, limits: { mode: "multi-master" } },
    long: { from: 20, count: 280, limits: { mode: "multi-master" } },
  },
  leaderless: {
    quick: { from: 0, count: 20, limits: { mode: "leaderless" } },
    long: { from: 20, count: bySuite({ long: 280, soak: 480 }), limits: { mode: "leaderless" } },
  },
  "linked-groups": {
    quick: { from: 0, count: 12, limits: { mode: "linked-groups" } },
    long: { from: 12, count: 100, limits: { mode: "linked-groups" } },
  },
  workflows: {
    quick: { from: 0, count: 6, limits: { mode: "workflows" } },
    long: { from: 6, count: 90, limits: { mode: "workflows" } },
  },
  splits: {
    quick: { from: 0, count: 2, limits: { mode: "splits" } },
    long: { from: 2, count: 10, limits: { mode: "splits" } },
  },
  "primary-backup-splits": {
    quick: { from: 0, count: 3, limits: { mode: "primary-backup-splits" } },
    long: { from: 3, count: 25, limits: { mode: "primary-backup-splits" } },
  },
} as const satisfies Record<string, { readonly quick: Job; readonly long: Job }>

/** Returns the commands that reproduce each failure. */
export function replays({ failed }: Done, { limits }: Job): ReadonlyArray<string> {
  return failed.map(({ seed, rules }) => `${replayCommand(seed, limits)}   # broke: ${rules.join("; ")}`)
}

/** Returns the command that runs one world. The world depends on the constraints as well as on the seed. */
export function replayCommand(
  seed: number,
  { mode, purpose, workload, rateLimited, stuckCalls, unmounted, tables, transactions }: Job["limits"],
): string {
  const flags = [
    mode !== undefined && `--mode ${mode}`,
    purpose !== undefined && `--purpose ${purpose}`,
    workload !== undefined && `--workload ${workload}`,
    unmounted === true && "--unmounted",
    rateLimited === true && "--rate-limited",
    stuckCalls === true && "--stuck-calls",
    tables === true && "--tables",
    transactions === true && "--transactions",
  ]
  return ["npm run simulate --", ...flags.filter(Boolean), `--seed ${seed}`].join(" ")
}
