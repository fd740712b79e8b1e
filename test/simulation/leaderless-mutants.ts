import type { Mutant } from "./mutant-list.ts"

const FOLDER = "replication/src/leaderless"

/** Deliberate bugs of the leaderless mode. */
export const LEADERLESS_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "hint-counted-towards-w",
    bug: "an owner that is away counts towards w, since it will be handed a hint",
    file: `${FOLDER}/writes.ts`,
    find: "holders.size >= write.needed",
    replace:
      "new Set([...holders, ...write.route.owners.filter((owner) => owner !== this.#state.replica && !this.#state.peers.isPresent(owner))]).size >= write.needed",
    seed: 35,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "repaired-with-an-older-version",
    bug: "a row that is sent to an owner replaces a newer one there",
    file: `${FOLDER}/update.ts`,
    find: "if (ours.covers(theirs)) return row",
    replace: "if (ours.covers(theirs)) return update[0] === ROW ? Buffer.from(update) : row",
    seed: 9,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "version-without-dot",
    bug: "a version counts the writes of an actor, and does not say who made them",
    file: `${FOLDER}/replica-state.ts`,
    find: "Writer(this.replica, this.run)",
    replace: 'Writer("any", "00000000")',
    seed: 0,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "tree-skips-a-bucket",
    bug: "anti-entropy does not list the first bucket of a range that has anything in it",
    file: `${FOLDER}/owner.ts`,
    find: "of tree.buckets(range))",
    replace: "of tree.buckets(range).slice(1))",
    seed: 5,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "write-back-left-out",
    bug: "a linearizable query is answered before what it saw is on w disks",
    file: `${FOLDER}/coordinator.ts`,
    find: 'job.kind === "query" && job.question.writesBack',
    replace: "false",
    seed: 78,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "old-owner-forgotten",
    bug: "after a change of the roster, a new owner that is not filled reads without the former ones",
    file: `${FOLDER}/reads.ts`,
    find: "isFilled && route.owners.includes(replica) ?",
    replace: "true ?",
    seed: 248,
    seedsMax: 1500,
    mode: "leaderless",
  },
  {
    name: "fenced-witness-takes",
    bug: "a witness takes a write that its caller has fenced",
    file: `${FOLDER}/owner.ts`,
    find: 'typeof attempt === "object" ? attempt._tag === "Taken" :',
    replace: 'typeof attempt === "object" ||',
    seed: 182,
    seedsMax: 1500,
    mode: "leaderless",
  },
]
