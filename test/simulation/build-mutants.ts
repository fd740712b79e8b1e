import type { Mutant } from "./mutant-list.ts"

const STATED = "replication/src/modes/state-machine/active-build-tracker.ts"
const TURN = "replication/src/modes/state-machine/build-cutover.ts"

/** Deliberate bugs of rolling restarts: whose turn it is to execute. */
export const BUILD_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "tail-executed-by-the-new-build",
    bug: "a replica that is started with new code executes what follows its checkpoint with that",
    file: TURN,
    find: "this.#isFollowing = this.#takesOverAt === undefined && !this.#isOwnBuildActive",
    replace: "this.#isFollowing = false",
    seed: 0,
    seedsMax: 1500,
  },
  {
    name: "two-builds-vote-together",
    bug: "answers are told at once although voters run two builds",
    file: STATED,
    find: "this.#isImmediate || seq <=",
    replace: "true || seq <=",
    seed: 1,
    seedsMax: 1500,
  },
  {
    name: "old-build-keeps-the-turn",
    bug: "a replica goes on executing after the log has stated another build",
    file: TURN,
    find: "this.#isFollowing || change.since > 0 || !this.#isOwnBuildActive",
    replace: "false",
    seed: 0,
    seedsMax: 1500,
  },
  {
    name: "void-work-attested",
    bug: "what a replica attested with one build counts for the next one",
    file: STATED,
    find: "if (this.counts(attestation) && ",
    replace: "if (",
    seed: 2001,
    seedsMax: 3000,
  },
  {
    name: "attestations-left-out",
    bug: "a replica that begins at a checkpoint does not know what was attested before",
    file: STATED,
    find: "    this.#certificates.read(reader)\n    reader.end()",
    replace: "",
    seed: 304,
    seedsMax: 3000,
  },
]
