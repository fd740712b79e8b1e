import { VALUE_MUTANTS } from "./value-mutants.ts"
import { READ_MUTANTS } from "./read-mutants.ts"
import { BUILD_MUTANTS } from "./build-mutants.ts"
import { CHECKPOINT_MUTANTS } from "./checkpoint-mutants.ts"
import { LEADERLESS_MUTANTS } from "./leaderless-mutants.ts"
import { MEMBERSHIP_MUTANTS } from "./membership-mutants.ts"
import { MESSAGING_MUTANTS } from "./messaging-mutants.ts"
import type { Mutant } from "./mutant-list.ts"
import { MULTI_MASTER_MUTANTS } from "./multi-master-mutants.ts"
import { PLACEMENT_MUTANTS } from "./placement-mutants.ts"
import { PRIMARY_BACKUP_MUTANTS } from "./primary-backup-mutants.ts"
import { PRIMARY_SPLIT_MUTANTS } from "./primary-split-mutants.ts"
import { RATE_LIMIT_MUTANTS } from "./rate-limit-mutants.ts"
import { UPGRADE_MUTANTS } from "./upgrade-mutants.ts"
import { WATCH_MUTANTS } from "./watch-mutants.ts"
import { WORKFLOW_MUTANTS } from "./workflow-mutants.ts"
import { SPLIT_MUTANTS } from "./split-mutants.ts"
import { STUCK_MUTANTS } from "./stuck-mutants.ts"
import { TABLE_MUTANTS } from "./table-mutants.ts"
import { TRANSACTION_MUTANTS } from "./transaction-mutants.ts"

const CLIENT = "replication/src/modes/state-machine/client.ts"
const CLIENT_SESSION = "replication/src/client/client-session.ts"
const INBOX = "replication/src/modes/state-machine/vote-inbox.ts"
const OVERLAP = "replication/src/replica/log-tail-check.ts"
const REPLICA = "replication/src/modes/state-machine/replica.ts"
const PAST = "replication/src/replica/log-cursor.ts"
const VOTER = "replication/src/modes/state-machine/voter.ts"
const EXECUTION = "replication/src/modes/state-machine/batch-executor.ts"
const MODE = "replication/src/modes/state-machine/mode.ts"
const BALLOT = "replication/src/modes/state-machine/batch-vote-collector.ts"
const FORK = "replication/src/modes/state-machine/fork.ts"
const SESSION = "core/src/session.ts"
const TALLY = "core/src/tally.ts"
const ACTORS = "actor/src/actor-table.ts"
const CONTEXT = "actor/src/context.ts"

/** All deliberate bugs that the simulator must find, for all modes. */
export const MUTANTS: ReadonlyArray<Mutant> = [
  ...CHECKPOINT_MUTANTS,
  ...MEMBERSHIP_MUTANTS,
  ...PLACEMENT_MUTANTS,
  ...PRIMARY_SPLIT_MUTANTS,
  ...SPLIT_MUTANTS,
  ...MESSAGING_MUTANTS,
  ...WATCH_MUTANTS,
  ...WORKFLOW_MUTANTS,
  ...UPGRADE_MUTANTS,
  ...RATE_LIMIT_MUTANTS,
  ...STUCK_MUTANTS,
  ...BUILD_MUTANTS,
  ...READ_MUTANTS,
  ...VALUE_MUTANTS,
  ...PRIMARY_BACKUP_MUTANTS,
  ...MULTI_MASTER_MUTANTS,
  ...LEADERLESS_MUTANTS,
  ...TABLE_MUTANTS,
  ...TRANSACTION_MUTANTS,
  {
    name: "first-vote-decides",
    bug: "a client accepts the first vote without waiting for a quorum",
    file: MODE,
    find: "new StateMachineClient<Call>(init, votes)",
    replace: "new StateMachineClient<Call>(init, 1)",
    seed: 1,
    seedsMax: 50,
  },
  {
    name: "slow-log-failover",
    bug: "a client waits ten seconds longer to resend an entry that the log's former leader has lost",
    file: "replication/src/modes/state-machine/client.ts",
    find: "!ballot.ordered && heardMs >= pending.appendAtMs",
    replace: "!ballot.ordered && heardMs >= pending.appendAtMs + 10_000",
    seed: 0,
    seedsMax: 300,
  },
  {
    name: "slow-vote-request",
    bug: "a client waits ten seconds longer to ask again for the votes of replicas that were away",
    file: "replication/src/modes/state-machine/pending-batch.ts",
    find: "this.requestAtMs = nowMs + Math.min(this.#requestMs * 2",
    replace: "this.requestAtMs = nowMs + 10_000 + Math.min(this.#requestMs * 2",
    seed: 31,
    seedsMax: 300,
  },
  {
    name: "false-names-count",
    bug: "a replica can vote under another replica's name",
    file: INBOX,
    find: "if (vote.replica !== from) return undefined",
    replace: "",
    seed: 91,
    seedsMax: 300,
  },
  {
    name: "repeated-votes-count",
    bug: "duplicate votes from one replica are all counted",
    file: TALLY,
    find: 'if (earlier === statement) return "repeated"',
    replace:
      'if (earlier === statement) { this.#votes.set(`${replica}/${this.#votes.size}` as ReplicaId, statement); this.#status = this.#evaluate(statement); return "counted" }',
    seed: 79,
    seedsMax: 300,
  },
  {
    name: "bytes-unchecked",
    bug: "a client accepts outcomes that do not match the digest that was voted on",
    file: BALLOT,
    find: "if (digest(bytes) === wanted) return",
    replace: "if (digest(bytes).length > wanted.length - 1) return",
    seed: 7,
    seedsMax: 100,
  },
  {
    name: "session-table-forgotten",
    bug: "a duplicate batch is executed twice",
    file: EXECUTION,
    find: "const admission = this.#sessions.admit(batch, this.#cursor.seq)",
    replace:
      'const admission = this.#sessions.admit(batch, this.#cursor.seq)._tag === "Expired" ? this.#sessions.admit(batch, this.#cursor.seq) : ({ _tag: "Fresh" } as ReturnType<SessionTable["admit"]>)',
    seed: 5,
    seedsMax: 50,
  },
  {
    name: "settled-forgotten",
    bug: "a duplicate batch is executed again after its result was released",
    file: SESSION,
    find: "if (number < this.#floor) return SETTLED",
    replace: "",
    seed: 5,
    seedsMax: 300,
  },
  {
    name: "settles-what-is-open",
    bug: "a client acknowledges results that it is still waiting for",
    file: CLIENT_SESSION,
    find: "for (const batches of [this.inFlight.values(), open])",
    replace: "for (const batches of [open])",
    seed: 29,
    seedsMax: 300,
  },
  {
    name: "answers-not-kept",
    bug: "a session does not store results, so a retried batch is executed again",
    file: SESSION,
    find: "this.answers.set(answer.number, outcomes === answer.outcomes ? answer : { ...answer, outcomes })",
    replace: "",
    seed: 3,
    seedsMax: 50,
  },
  {
    name: "dropped-forgotten",
    bug: "a duplicate batch is executed again after its result was evicted to free memory",
    file: SESSION,
    find: "this.#dropped.set(number, answer.count)",
    replace: "",
    seed: 102,
    seedsMax: 300,
  },
  {
    name: "answers-anew",
    bug: "the reply to a duplicate batch carries the duplicate's log position, not the original's",
    file: EXECUTION,
    find: "return admission.answer",
    replace: "return { ...admission.answer, seq: this.#cursor.seq, chain: this.#cursor.chain }",
    seed: 32,
    seedsMax: 100,
  },
  {
    name: "numbers-overlap",
    bug: "a client gives two commands the same sequence number",
    file: CLIENT_SESSION,
    find: "this.#number += calls.length",
    replace: "this.#number += 1",
    seed: 0,
    seedsMax: 50,
  },
  {
    name: "gaps-skipped",
    bug: "a replica continues past a gap in the log",
    file: PAST,
    find: "if (entry.seq !== this.#seq + 1 || this.#tail.isAwaited) {",
    replace: "if (entry.seq <= this.#seq || this.#tail.isAwaited) {",
    seed: 48,
    seedsMax: 300,
  },
  {
    name: "overlap-unchecked",
    bug: "a replica does not compare its last entry with the log after reattaching",
    file: PAST,
    find: "if (extendHashChain(this.#chainBefore, entry) !== this.#chain)",
    replace: "if (entry.seq < 0)",
    seed: 51,
    seedsMax: 500,
  },
  {
    name: "log-id-unchecked",
    bug: "a log that was deleted and recreated is mistaken for the old one",
    file: REPLICA,
    find: "if (log.logId !== this.#options.logId)",
    replace: "if (log.logId === undefined)",
    seed: 18,
    seedsMax: 300,
  },
  {
    name: "lost-tail-ignored",
    bug: "a replica waits forever for an entry that the log has lost",
    file: OVERLAP,
    find: 'if (this.#missed >= LOG_LOSS_CONFIRMATIONS_REQUIRED) return "lost"',
    replace: "",
    seed: 164,
    seedsMax: 500,
  },
  {
    name: "ready-ahead-of-log",
    bug: "a replica stays ready although the log ends before its position",
    file: PAST,
    find: "if (!isAwaited || this.#lastSeq >= executed) return undefined",
    replace: "return undefined",
    seed: 22,
    seedsMax: 100,
  },
  {
    name: "outage-judged",
    bug: "a temporary log outage is mistaken for a lost log tail",
    file: OVERLAP,
    find: "this.#missed = this.#endsTooEarly ? this.#missed + 1 : 0",
    replace: "this.#missed++",
    seed: 30,
    seedsMax: 1500,
  },
  {
    name: "forks-ignored",
    bug: "a replica ignores peers that report a different hash chain",
    file: FORK,
    find: "if (this.#differing.size < this.#needed) return undefined",
    replace: "if (this.#differing.size < 99) return undefined",
    seed: 6,
    seedsMax: 300,
  },
  {
    name: "one-peer-believed",
    bug: "one lying peer can halt a correct replica",
    file: FORK,
    find: "if (this.#differing.size < this.#needed) return undefined",
    replace: "if (this.#differing.size < 1) return undefined",
    seed: 7,
    seedsMax: 100,
  },
  {
    name: "time-goes-back",
    bug: "a command can see an earlier time than the previous command",
    file: PAST,
    find: "this.#timeNs = entry.timeNs > this.#timeNs ? entry.timeNs : this.#timeNs + 1n",
    replace: "this.#timeNs = entry.timeNs",
    seed: 31,
    seedsMax: 300,
  },
  {
    name: "chance-differs",
    bug: "replicas generate different random numbers",
    file: CONTEXT,
    find: "`${log}/${seq}/${index}`",
    replace: "`${log}/${seq}/${index}/${(globalThis.chance = (globalThis.chance ?? 0) + 1)}`",
    seed: 2,
    seedsMax: 50,
  },
  {
    name: "batch-reversed",
    bug: "the commands of a batch are executed in reverse order",
    file: EXECUTION,
    find: "for (let index = 0; index < batch.commands.length; index++) {",
    replace: "for (let index = batch.commands.length - 1; index >= 0; index--) {",
    seed: 0,
    seedsMax: 50,
  },
  {
    name: "answers-crossed",
    bug: "callers in one batch receive each other's results",
    file: CLIENT,
    find: "const answer = { outcomes, seq",
    replace: "const answer = { outcomes: outcomes.toReversed(), seq",
    seed: 0,
    seedsMax: 50,
  },
  {
    name: "spans-voted-on",
    bug: "tracing data is included in the digest that a replica votes on",
    file: VOTER,
    find: ": digest(outcomes),",
    replace: ": digest(spans === undefined ? outcomes : [...spans].join()),",
    seed: 1,
    seedsMax: 50,
  },
  {
    name: "actors-forgotten",
    bug: "an actor's state is reset for every command",
    file: ACTORS,
    find: "residents.set(resident.key, resident)\n    this.#size++",
    replace: "this.#size++",
    seed: 0,
    seedsMax: 20,
  },
  {
    name: "expired-sent-again",
    bug: "a client resends a command of an expired session although it may have been executed",
    file: CLIENT_SESSION,
    find: "if (isOnlyCopy && !batch.calls.includes(undefined)) this.#putBack(batch)",
    replace: "if (batch.calls.length > 0) this.#putBack(batch)",
    seed: 102,
    seedsMax: 1500,
  },
  {
    name: "refusal-always-final",
    bug: "a client reports 'not executed' although only the second copy of its batch was refused",
    file: CLIENT,
    find: "if (pending.appends > 1) return this.#appendUnknown(token, nowMs, detail)",
    replace: "",
    seed: 244,
    seedsMax: 5000,
  },
  {
    name: "session-kept-after-expiry",
    bug: "a client keeps using a session that the replicas have expired",
    file: CLIENT_SESSION,
    find: "    this.#dropSession(batch.session)\n    if (isOnlyCopy",
    replace: "    if (isOnlyCopy",
    seed: 923, // seed 24 also finds it, but takes a minute
    seedsMax: 500,
  },
  {
    name: "bytes-never-sent-again",
    bug: "a replica replies to a request for a large result with only its digest",
    file: VOTER,
    find: 'send === "bytes" || ',
    replace: "",
    seed: 189,
    seedsMax: 500,
  },
  {
    name: "rollback-skipped",
    bug: "a failed command keeps its changes although its class requires rollback",
    file: "actor/src/call-runner.ts",
    find: 'definition.onError === "keep" ||',
    replace: "true ||",
    seed: 4,
    seedsMax: 100,
  },
  {
    name: "rollback-skipped-by-primary",
    bug: "a primary ships the changes of a command that it reports as rolled back",
    file: "actor/src/loaded-actor.ts",
    find: "this.#instance = restore()",
    replace: 'this.#enter("written")',
    seed: 1,
    seedsMax: 100,
    mode: "primary-backup",
  },
  {
    name: "key-forgotten-after-change",
    bug: "a command that changed its actor and then failed runs again under the same idempotency key",
    file: ACTORS,
    find: "if (this.admission.remembers(target, outcome))",
    replace: "if (outcome[0] === 0)",
    seed: 5,
    seedsMax: 100,
  },
  {
    name: "sends-once",
    bug: "a client never resends an unconfirmed batch",
    file: CLIENT,
    find: "if (isOverdue && !this.#pacer.isQueued(pending.number, nowMs))",
    replace: "if (nowMs < 0)",
    seed: 29,
    seedsMax: 1500,
  },
]
