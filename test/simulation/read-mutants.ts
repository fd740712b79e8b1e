import type { Mutant } from "./mutant-list.ts"

const CLIENT = "replication/src/modes/state-machine/read-client.ts"

/** Deliberate bugs in a state machine's reads outside the log. */
export const READ_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "one-read-reply-believed",
    bug: "a client accepts the first reply to an eventual read",
    file: CLIENT,
    find: "new PendingRead(batch, log.quorum())",
    replace: "new PendingRead(batch, { ...log.quorum(), needed: 1 })",
    mode: "service",
    seed: 1,
    seedsMax: 500,
  },
  {
    name: "read-goes-back-in-time",
    bug: "an eventual read ignores the position that its client has seen",
    file: CLIENT,
    find: "read.atLeast = this.#position",
    replace: "read.atLeast = 0",
    mode: "service",
    seed: 5,
    seedsMax: 500,
  },
  {
    name: "read-changes-its-actor",
    bug: "an eventual read runs on the actor instead of a read-only view",
    file: "actor/src/query-runner.ts",
    find: "call.key, view)",
    replace: "call.key, stored ?? view)",
    mode: "service",
    seed: 2,
    seedsMax: 500,
  },
]
