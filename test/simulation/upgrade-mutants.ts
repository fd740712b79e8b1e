import type { Mutant } from "./mutant-list.ts"

const BUILD = "replication/src/modes/state-machine/schema-tracker.ts"
const CHECKPOINTS = "replication/src/modes/state-machine/checkpoint-tracker.ts"
const SCHEMA = "core/src/schema.ts"

/** Deliberate bugs in schema upgrades. */
export const UPGRADE_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "old-build-goes-on",
    bug: "a replica executes entries that the log assigns to another build",
    file: "replication/src/modes/state-machine/partition-state.ts",
    find: 'if (build === "stops") this.stoppedAt = { seq, chain }',
    replace: "",
    seed: 31,
    seedsMax: 500,
  },
  {
    name: "schema-left-out",
    bug: "a replica restored from a checkpoint forgets earlier schema upgrades",
    file: BUILD,
    find: 'this.adopt(header)\n      return "goes-on"',
    replace: 'return "goes-on"',
    seed: 160,
    seedsMax: 1500,
  },
  {
    name: "new-build-executes-the-old",
    bug: "a replica restores another build's checkpoint and executes that build's entries",
    file: BUILD,
    find: "if (this.fits(header)) {",
    replace: 'if (kept === "whole") {',
    seed: 231,
    seedsMax: 1500,
  },
  {
    name: "past-of-another-build-kept",
    bug: "a replica keeps its state although the log assigns the executed entries to another build",
    file: BUILD,
    find: 'return current.number === 0 ? "wrong-past" : "stops"',
    replace: 'return "stops"',
    seed: 624,
    seedsMax: 1500,
  },
  {
    name: "no-checkpoint-at-the-upgrade",
    bug: "the old build stops without taking the checkpoint that the new build starts from",
    file: CHECKPOINTS,
    find: "return this.#mark(isReplayed, Number.POSITIVE_INFINITY)",
    replace: "return NONE",
    seed: 31,
    seedsMax: 500,
  },
  {
    name: "upgrade-kept-once",
    bug: "a failed write of the checkpoint at an upgrade is never retried",
    file: "testing/src/cluster/disk.ts",
    find: "if (this.#unwritten === changes) this.write(changes, done)",
    replace: "",
    seed: 1496,
    seedsMax: 5000,
  },
  {
    name: "upgraded-by-anybody",
    bug: "a schema takes effect even if no operator wrote it",
    file: SCHEMA,
    find: "if (source !== OPERATOR_SOURCE) return",
    replace: "if (source.length === 0) return",
    seed: 85,
    seedsMax: 1500,
  },
]
