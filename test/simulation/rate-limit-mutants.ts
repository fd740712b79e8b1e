import type { Mutant } from "./mutant-list.ts"

const EXECUTOR = "replication/src/modes/state-machine/batch-executor.ts"

/** Deliberate bugs in the rate limits of a state machine. */
export const RATE_LIMIT_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "throttled-but-executed",
    bug: "a replica refuses a command that exceeds the rate limit, but also executes it",
    file: EXECUTOR,
    find: "    if (refusal !== undefined) return this.#actors.refuse(",
    replace: `    const end = writer.length
    if (refusal?.reason === "Throttled") this.#actors.execute(writer, target, command, position)
    writer.truncate(end)
    if (refusal !== undefined) return this.#actors.refuse(`,
    seed: 2,
    seedsMax: 100,
    rateLimited: true,
  },
  {
    name: "rate-limits-not-restored",
    bug: "a replica that starts from a checkpoint forgets the rate limits",
    file: "replication/src/modes/state-machine/partition-state.ts",
    find: "this.execution.limiter.restore(header.rateLimits)",
    replace: "",
    seed: 2,
    seedsMax: 200,
    rateLimited: true,
  },
  {
    name: "anyone-sets-rate-limits",
    bug: "a replica accepts rate limits that no operator wrote",
    file: EXECUTOR,
    find: "schemaRejectionReason(schema, { source, current })",
    replace: 'schemaRejectionReason(schema, { source: "operator", current })',
    seed: 2,
    seedsMax: 200,
    rateLimited: true,
  },
]
