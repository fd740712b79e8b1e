import type { Mutant } from "./mutant-list.ts"

const FOLDER = "replication/src/multi-master"
const EXECUTIONS = `${FOLDER}/executions.ts`
const PARTS = "replication/src/merging/parts.ts"

/** Deliberate bugs of the multi-master mode. */
export const MULTI_MASTER_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "applied-before-its-cause",
    bug: "a replica applies a record before what its commands had seen",
    file: `${FOLDER}/early.ts`,
    find: "applied.last(dot.writer) + 1 && applied.covers(after)",
    replace: "applied.last(dot.writer) + 1",
    seed: 10,
    seedsMax: 300,
    mode: "multi-master",
  },
  {
    name: "ties-not-broken",
    bug: "of two assignments at one time, any wins",
    file: PARTS,
    find: "a.count - b.count || compareWriters(a.writer, b.writer)",
    replace: "a.count - b.count",
    seed: 7,
    seedsMax: 1000,
    mode: "multi-master",
  },
  {
    name: "retries-executed",
    bug: "a command that is sent again is executed again while the first one is on its way to the disk",
    file: EXECUTIONS,
    find: "if (this.#underway.has(keyOf(batch))) return true",
    replace: "if (this.#underway.has(keyOf(batch)) && batch.number < 0) return true",
    seed: 0,
    seedsMax: 300,
    mode: "multi-master",
  },
  {
    name: "removed-returns",
    bug: "what was removed here comes back with the state of a replica that was away",
    file: PARTS,
    find: "order > 0 && !ours.has(b)",
    replace: "order > 0",
    seed: 4,
    seedsMax: 1000,
    mode: "multi-master",
  },
  {
    name: "folded-too-early",
    bug: "what tells concurrent changes apart is dropped before all replicas have it",
    file: `${FOLDER}/peers.ts`,
    find: "stable.meet(peer.known)",
    replace: "stable.copy()",
    seed: 62,
    seedsMax: 1000,
    mode: "multi-master",
  },
  {
    name: "clock-persisted-after-use",
    bug: "the clock outlives a crash only as of the last checkpoint, although later stamps were given out",
    file: `${FOLDER}/ledger.ts`,
    find: "this.durable.merge(this.applied)",
    replace: "this.durable.merge(this.applied); this.#ms = snapshot?.ms ?? 0",
    seed: 82,
    seedsMax: 1000,
    mode: "multi-master",
  },
  {
    name: "dots-reused",
    bug: "after a crash a replica goes on counting under its name, although its disk may have lost records",
    file: `${FOLDER}/identity.ts`,
    find: " && this.#mayGoOn(this.#former, applied)",
    replace: "",
    seed: 70,
    seedsMax: 1000,
    mode: "multi-master",
  },
]
