import type { Done, Job } from "./worker.ts"

/**
 * The seed ranges that the tests run. They are fixed, so only a code change can cause a failure. `npm test`
 * runs the first seeds, and `npm run test:long` continues from there.
 */
export const SLICES = {
  "state-machine": {
    quick: { from: 0, count: 40, limits: { mode: "state-machine" } },
    long: { from: 40, count: 560, limits: { mode: "state-machine" } },
  },
  "primary-backup": {
    quick: { from: 0, count: 40, limits: { mode: "primary-backup" } },
    long: { from: 40, count: 260, limits: { mode: "primary-backup" } },
  },
  "multi-master": {
    quick: { from: 0, count: 20, limits: { mode: "multi-master" } },
    long: { from: 20, count: 280, limits: { mode: "multi-master" } },
  },
  leaderless: {
    quick: { from: 0, count: 20, limits: { mode: "leaderless" } },
    long: { from: 20, count: 280, limits: { mode: "leaderless" } },
  },
  "linked-groups": {
    quick: { from: 0, count: 12, limits: { mode: "linked-groups" } },
    long: { from: 12, count: 100, limits: { mode: "linked-groups" } },
  },
  workflows: {
    quick: { from: 0, count: 6, limits: { mode: "workflows" } },
    long: { from: 6, count: 90, limits: { mode: "workflows" } },
  },
} as const satisfies Record<string, { readonly quick: Job; readonly long: Job }>

/** Returns the commands that reproduce each failure. */
export function replays({ failed }: Done, { limits }: Job): ReadonlyArray<string> {
  return failed.map(
    ({ seed, rules }) =>
      `npm run simulate -- --mode ${limits.mode}${limits.rateLimited === true ? " --rate-limited" : ""} --seed ${seed}   # broke: ${rules.join("; ")}`,
  )
}
