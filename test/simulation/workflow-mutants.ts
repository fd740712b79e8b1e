import type { Mutant } from "./mutant-list.ts"

const WORKFLOW = "replication/src/messaging/workflow/"

const mode = "workflows"

/** Deliberate bugs in workflows. */
export const WORKFLOW_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "replay-repeats-effect",
    bug: "a replay calls the outside effects that the history has recorded",
    file: `${WORKFLOW}replay.ts`,
    find: "onStep?.(decision.step, { isMatch })",
    replace: 'if (event.kind === "effect") try { decision.step.spec.effect({}) } catch {}',
    seed: 1,
    seedsMax: 100,
    mode,
  },
  {
    name: "replay-ignores-arguments",
    bug: "a replay accepts a call whose arguments differ from the history",
    file: `${WORKFLOW}replay.ts`,
    find: "execution.hasDigest(decision.step, event.digest)",
    replace: "true",
    seed: 11,
    seedsMax: 600,
    mode,
  },
  {
    name: "any-result-counts",
    bug: "an effect's result counts from a voter that was never assigned to it",
    file: `${WORKFLOW}workflow-engine.ts`,
    find: "if (effect?.runners.includes(voter) !== true ||",
    replace: "voter = effect?.runners.at(-1) ?? voter; if (effect === undefined ||",
    seed: 9,
    seedsMax: 100,
    mode,
  },
  {
    name: "compensation-skipped",
    bug: "a failed compensation makes the run skip the next one",
    file: "actor/src/workflow/workflow-execution.ts",
    find: "compensation.follow((result) => {",
    replace: 'compensation.follow((result) => { if ("error" in result) this.#compensations.pop();',
    seed: 5,
    seedsMax: 100,
    mode,
  },
  {
    name: "attempt-starts-unclaimed",
    bug: "a runner starts an attempt although its claim has not counted",
    file: `${WORKFLOW}effect-scheduler.ts`,
    find: 'effect.phase === "assigned" || !isCurrent(effect, this.#replica, attempt)',
    replace: "false",
    seed: 845,
    seedsMax: 1000,
    mode,
  },
]
