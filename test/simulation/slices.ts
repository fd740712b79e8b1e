import type { Done, Job } from "./worker.ts"

/**
 * Worlds that the tests run: always the same, so that a failure is a change of the code. `npm test` runs the first ones,
 * `npm run test:long` goes on from there.
 */
export const SLICES = {
  "state-machine": {
    quick: { from: 0, count: 200, limits: { mode: "state-machine" } },
    long: { from: 200, count: 800, limits: { mode: "state-machine" } },
  },
  "primary-backup": {
    quick: { from: 0, count: 100, limits: { mode: "primary-backup" } },
    long: { from: 100, count: 400, limits: { mode: "primary-backup" } },
  },
  "multi-master": {
    quick: { from: 0, count: 40, limits: { mode: "multi-master" } },
    long: { from: 40, count: 260, limits: { mode: "multi-master" } },
  },
  leaderless: {
    quick: { from: 0, count: 40, limits: { mode: "leaderless" } },
    long: { from: 40, count: 460, limits: { mode: "leaderless" } },
  },
} as const satisfies Record<string, { readonly quick: Job; readonly long: Job }>

/** How to see each failure again. */
export function replays({ failed }: Done, { limits }: Job): ReadonlyArray<string> {
  return failed.map(
    ({ seed, rules }) =>
      `npm run simulate -- --mode ${limits.mode} --seed ${seed}   # broke: ${rules.join("; ")}`,
  )
}
