import type { Mutant } from "./mutant-list.ts"

const FOLDER = "replication/src/modes/state-machine"
const TALLY = `${FOLDER}/verdict-tally.ts`
const VOTER = `${FOLDER}/verdict-voter.ts`

/** Deliberate bugs in the verdicts on stuck calls. */
export const STUCK_MUTANTS: ReadonlyArray<Mutant> = [
  {
    name: "a-quorum-skips",
    bug: "the statements of f+1 voters skip an execution",
    file: TALLY,
    find: "needed.every((voter) => proven.has(voter))",
    replace: "2 * proven.size > new Set(needed).size",
    seed: 67,
    seedsMax: 300,
    stuckCalls: true,
  },
  {
    name: "proof-from-stream-info",
    bug: "a replica takes the end of the log that a server reports as its proof",
    file: `${FOLDER}/replica.ts`,
    find: "    this.#cursor.attached(log, this.#nowMs)\n",
    replace: "    this.#cursor.attached(log, this.#nowMs)\n    this.#verdicts.appended(log.lastSeq)\n",
    seed: 1953,
    seedsMax: 3000,
    stuckCalls: true,
  },
  {
    name: "proof-used-twice",
    bug: "the watchdog's record stays on disk after the replica has gone on, and gives its proof to a later incarnation",
    file: VOTER,
    find: 'outputs.push({ _tag: "ForgetStuck", seq, skipped: this.#skipped })',
    replace: "",
    seed: 9,
    seedsMax: 1000,
    stuckCalls: true,
  },
  {
    name: "promoted-voter-not-asked",
    bug: "a verdict needs only the replicas that were voters at the entry",
    file: TALLY,
    find: "standing.flatMap(({ voters }) => voters)",
    replace: "standing.flatMap(({ voters }) => voters.slice(0, 2 * Math.ceil(voters.length / 2 - 1) + 1))",
    seed: 98,
    seedsMax: 3000,
    stuckCalls: true,
  },
  {
    name: "finished-ends-the-watch",
    bug: "one voter's claim to have finished an execution lifts its limit for good",
    file: `${FOLDER}/execution-gate.ts`,
    find: "this.claimed.filter((one) => isSameExecution(one, this)).length",
    replace: "includesExecution(this.claimed, this) ? Infinity : 0",
    seed: 14,
    seedsMax: 300,
    stuckCalls: true,
  },
  {
    name: "forgotten-statement-stands",
    bug: "a voter that has lost its disk votes before it has withdrawn its earlier statements",
    file: VOTER,
    find: "watchdog === undefined || votes > 1 ||",
    replace: "true ||",
    seed: 11_380,
    seedsMax: 12_000,
    stuckCalls: true,
  },
  {
    name: "abstains-after-release",
    bug: "a voter of another build abstains on an entry that it has released before",
    file: VOTER,
    find: "execution.seq >= provenFrom]",
    replace: "true]",
    seed: 327,
    seedsMax: 3000,
    mode: "new-builds",
    stuckCalls: true,
  },
  {
    name: "old-build-stays-silent",
    bug: "a voter of another build never abstains",
    file: VOTER,
    find: "if (execution === undefined) return\n",
    replace: "if (execution === undefined || seen > 0) return\n",
    seed: 102,
    seedsMax: 1000,
    mode: "new-builds",
    stuckCalls: true,
  },
  {
    name: "skipped-but-executed",
    bug: "a skipped call keeps its changes",
    file: `${FOLDER}/batch-executor.ts`,
    find: "        this.#actors.refuse(writer, refusal, target, command, position)\n",
    replace: `        const end = writer.length
        this.#actors.execute(writer, target, command, position)
        writer.truncate(end)
        this.#actors.refuse(writer, refusal, target, command, position)
`,
    seed: 9,
    seedsMax: 100,
    stuckCalls: true,
  },
  {
    name: "standby-keeps-skipped-call",
    bug: "a replica that has finished an execution goes on after the verdict that skips it",
    file: `${FOLDER}/replica.ts`,
    find: "result.isReflected ? undefined :",
    replace: "true ? undefined :",
    seed: 36,
    seedsMax: 300,
    stuckCalls: true,
  },
]
