import type { Mutant } from "./mutant-list.ts"

const MOVE = "replication/src/placement/move.ts"
const PLANNER = "replication/src/placement/planner.ts"

/** Deliberate bugs in the placement and the moves of partitions. */
export const PLACEMENT_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "files-deleted-early",
    bug: "the old replica deletes its files before the new voters have stored a checkpoint",
    file: MOVE,
    find: "if (witnesses.length >= mode.quorum)",
    replace: "if (witnesses.length >= 0)",
    mode: "moves",
    seed: 21,
    seedsMax: 300,
  },
  {
    name: "in-sync-files-deleted",
    bug: "the old replica deletes its files while the primary still counts on them",
    file: MOVE,
    find: "[without(target, inSync), without(inSync, target)]",
    replace: "[without(target, inSync), []]",
    mode: "primary-backup-moves",
    seed: 165,
    seedsMax: 1000,
  },
  {
    name: "stale-roster-deletes",
    bug: "a replica deletes its files because of a roster from before it joined",
    file: MOVE,
    find: "isListed || roster.epoch <= recordedEpoch",
    replace: "isListed",
    mode: "moves",
    seed: 20,
    seedsMax: 100,
  },
  {
    name: "truncation-believes-one-voter",
    bug: "the operator truncates the log up to a checkpoint that only one voter reports",
    file: MOVE,
    find: "provenPositionOf(view, (voter) => progress.get(voter)?.durable)",
    replace: "Math.max(...roster.voters.map((voter) => progress.get(voter)?.durable ?? 0))",
    mode: "moves",
    seed: 7,
    seedsMax: 500,
  },
  {
    name: "voters-share-zone",
    bug: "two voters of a partition share a zone",
    file: PLANNER,
    find: ".length < this.#zoneShare",
    replace: ".length <= this.#zoneShare",
    mode: "moves",
    seed: 617,
    seedsMax: 500,
  },
  {
    name: "faults-counted-over-pool",
    bug: "the operator believes any f+1 replicas of the pool, although only each roster has at most f liars",
    file: MOVE,
    find: "const witnesses = voters.filter(",
    replace: "const witnesses = [...progress.keys()].filter(",
    mode: "moves",
    seed: 20,
    seedsMax: 500,
  },
]
