import type { Mutant } from "./mutant-list.ts"

const ROSTER = "core/src/roster.ts"
const INBOX = "replication/src/modes/state-machine/vote-inbox.ts"
const PENDING = "replication/src/modes/state-machine/pending-batch.ts"
const REPLICA = "replication/src/modes/state-machine/replica.ts"
const ROSTER_NEWS = "replication/src/client/roster-refresh-backoff.ts"
const STABILITY = "replication/src/modes/state-machine/attestation-tally.ts"
const CERTIFICATES = "replication/src/modes/state-machine/certificate-reader.ts"

/** Deliberate bugs of membership: who votes, and whose votes count. */
export const MEMBERSHIP_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "caller-quorum-trusted",
    bug: "a client decides by the quorum in its own copy of the class",
    file: "replication/src/modes/state-machine/client.ts",
    find: "Math.max(this.#neededMin, ...stated)",
    replace: "this.#neededMin",
    seed: 44,
    seedsMax: 500,
  },
  {
    name: "one-contract-believed",
    bug: "one replica that states a smaller quorum lowers a client's",
    file: "replication/src/protocol/replica-contracts.ts",
    find: "smaller >= Math.min(votes, majorityOf(voters))",
    replace: "smaller >= 1",
    seed: 58,
    seedsMax: 500,
  },
  {
    name: "epoch-not-bound",
    bug: "a client counts votes of whatever epoch",
    file: INBOX,
    find: 'if (statement.epoch > this.#roster.epoch) return "later"\n      const counts = statement.epoch === this.#roster.epoch && ',
    replace: "const counts = ",
    seed: 20,
    seedsMax: 500,
  },
  {
    name: "fenced-attestation-counts",
    bug: "what a replica attests counts, although it has no vote",
    file: STABILITY,
    find: "!this.#voters.includes(replica) || ",
    replace: "",
    seed: 202,
    seedsMax: 1500,
  },
  {
    name: "roster-left-out",
    bug: "a replica that begins at a checkpoint begins with the first roster",
    file: REPLICA,
    find: "this.#voter.restore(header.roster)",
    replace: "",
    seed: 2,
    seedsMax: 500,
  },
  {
    name: "compare-and-set-ignored",
    bug: "of two operators who change the same roster, both succeed",
    file: ROSTER,
    find: "if (next.epoch !== current.epoch + 1)",
    replace: "if (next.epoch < current.epoch)",
    seed: 104,
    seedsMax: 500,
  },
  {
    name: "anybody-is-an-operator",
    bug: "a roster takes effect whoever wrote it",
    file: ROSTER,
    find: "if (source !== OPERATOR) return",
    replace: "if (source.length === 0) return",
    seed: 2,
    seedsMax: 500,
  },
  {
    name: "roster-never-read-again",
    bug: "a client does not look whether others vote by now",
    file: ROSTER_NEWS,
    find: "return true",
    replace: "return false",
    seed: 2,
    seedsMax: 100,
  },
  {
    name: "tally-kept-over-epochs",
    bug: "a client goes on with the votes of the old epoch when it learns of a new one",
    file: PENDING,
    find: "this.ballot = this.#newBallot()\n    this.requests",
    replace: "this.requests",
    seed: 20,
    seedsMax: 500,
  },
  {
    name: "transfer-with-the-first-roster",
    bug: "a replica that fetches a checkpoint knows only the roster that it began with",
    file: CERTIFICATES,
    find: "if (roster.epoch <= this.#roster.epoch) return",
    replace: "return",
    seed: 8,
    seedsMax: 1500,
  },
]
