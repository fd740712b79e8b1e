import type { Mutant } from "./mutant-list.ts"

const ROSTER = "core/src/roster.ts"
const INBOX = "replication/src/modes/state-machine/vote-inbox.ts"
const PENDING = "replication/src/modes/state-machine/pending-batch.ts"
const ROSTER_NEWS = "replication/src/client/roster-refresh-backoff.ts"
const STABILITY = "replication/src/modes/state-machine/attestation-tally.ts"
const CERTIFICATES = "replication/src/modes/state-machine/checkpoint-certificate-scanner.ts"

/** Deliberate bugs in rosters and quorum sizes. */
export const MEMBERSHIP_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "caller-quorum-trusted",
    bug: "a client uses the quorum from its own copy of the class and ignores the replicas' quorum",
    file: "replication/src/modes/state-machine/client.ts",
    find: "Math.max(this.#neededMin, ...stated)",
    replace: "this.#neededMin",
    seed: 58,
    seedsMax: 500,
  },
  {
    name: "one-contract-believed",
    bug: "a single replica that reports a smaller quorum lowers the client's quorum",
    file: "replication/src/protocol/replica-contracts.ts",
    find: "smaller >= Math.min(votes, majorityOf(voters))",
    replace: "smaller >= 1",
    seed: 79,
    seedsMax: 500,
  },
  {
    name: "epoch-not-bound",
    bug: "a client counts votes from any epoch",
    file: INBOX,
    find: 'if (statement.epoch > this.#roster.epoch) {\n        if (this.#claims.size < ROSTER_REPLICAS_MAX) this.#claims.set(from, statement.epoch)\n        return "later"\n      }\n      const counts = statement.epoch === this.#roster.epoch && ',
    replace: "const counts = ",
    seed: 20,
    seedsMax: 500,
  },
  {
    name: "fenced-attestation-counts",
    bug: "an attestation from a replica that is not a voter is counted",
    file: STABILITY,
    find: "!this.#voters.includes(replica) || ",
    replace: "",
    seed: 202,
    seedsMax: 1500,
  },
  {
    name: "roster-left-out",
    bug: "a replica restored from a checkpoint uses the initial roster",
    file: "replication/src/modes/state-machine/partition-state.ts",
    find: "this.voter.restore(header.roster)",
    replace: "",
    seed: 2,
    seedsMax: 500,
  },
  {
    name: "compare-and-set-ignored",
    bug: "two concurrent changes to the same roster both succeed",
    file: ROSTER,
    find: "if (next.epoch !== current.epoch + 1)",
    replace: "if (next.epoch < current.epoch)",
    seed: 147,
    seedsMax: 500,
  },
  {
    name: "anybody-is-an-operator",
    bug: "a roster takes effect even if no operator wrote it",
    file: ROSTER,
    find: "if (source !== OPERATOR_SOURCE) return",
    replace: "if (source.length === 0) return",
    seed: 2,
    seedsMax: 500,
  },
  {
    name: "roster-never-read-again",
    bug: "a client never refreshes the roster",
    file: ROSTER_NEWS,
    find: "return true",
    replace: "return false",
    seed: 2,
    seedsMax: 100,
  },
  {
    name: "tally-kept-over-epochs",
    bug: "a client keeps the old epoch's votes after it learns of a new epoch",
    file: PENDING,
    find: "this.ballot = this.#newBallot()\n    this.requests",
    replace: "this.requests",
    seed: 79,
    seedsMax: 500,
  },
  {
    name: "transfer-with-the-first-roster",
    bug: "a replica that fetches a checkpoint ignores roster changes",
    file: CERTIFICATES,
    find: "if (roster.epoch <= this.#roster.epoch) return",
    replace: "return",
    seed: 96,
    seedsMax: 1500,
  },
]
