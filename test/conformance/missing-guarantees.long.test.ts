import type { Outcome } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { lastWriteWins, leaderless, multiMaster, stateMachine } from "lockstep"
import { expect, it, onTestFinished } from "vitest"
import { Bank, type BankOptions } from "./bank.ts"
import { GUARANTEES } from "./contract.ts"
import { withClientFilter, withReplicaInputs } from "./intercepted.ts"
import type { Guarantee } from "./modes.ts"

const conflicts = lastWriteWins()
const sites = multiMaster({ conflicts })
const single = stateMachine({ faults: 0, faultModel: "crash" })
/** A mode that does not wait for its peers finishes within this lag on any machine. */
const lagging = { lagMs: 30_000 }

// All real modes give these six guarantees, so each is removed from one on purpose.
const foldsKeys = withClientFilter(single, {
  input(input) {
    if (input._tag === "Submit")
      for (const call of input.calls) Object.defineProperty(call, "key", { value: call.key.toLowerCase() })
    return input
  },
})
const submitsTwice = withClientFilter(single, {
  input: (input) => (input._tag === "Submit" ? { ...input, calls: [...input.calls, ...input.calls] } : input),
})
let cached: ReadonlyArray<Outcome> | undefined
const cachesQueries = withClientFilter(single, {
  output: (output) =>
    output._tag === "Settle" && output.calls[0]?.member === "balance"
      ? { ...output, outcomes: (cached ??= output.outcomes) }
      : output,
})
const sortsResults = withClientFilter(single, {
  output: (output) =>
    output._tag === "Settle" && output.calls[0]?.member === "noted"
      ? { ...output, outcomes: [{ _tag: "Returned", value: { card: 0, voucher: 0 } }] }
      : output,
})
const skipsJournal: ReplicationMode = {
  ...sites,
  replica: (options) => sites.replica({ ...options, journal: [] }),
}
const ignoresPeers = withReplicaInputs(sites, () => (input) => (input._tag === "Peer" ? [] : [input]))

type Counterexample = readonly [name: string, mode: ReplicationMode, failure: RegExp, options?: BankOptions]

const COUNTEREXAMPLES: Readonly<Record<Guarantee, ReadonlyArray<Counterexample>>> = {
  "atomic commands": [
    ["multiMaster", sites, /expected \[ 1n, 1n/, lagging],
    ["leaderless", leaderless({ n: 3, r: 2, w: 2, conflicts }), /expected \[ 1n, .* to deeply equal/],
  ],
  linearizability: [
    ["multiMaster", sites, /expected 0n to be 1n/, lagging],
    [
      "quorums that do not overlap",
      leaderless({ n: 3, r: 1, w: 1, conflicts }),
      /expected 0n to be 1n/,
      lagging,
    ],
  ],
  "bounded staleness": [["multiMaster", sites, /expected 0n to be 1n/, lagging]],
  "idempotency keys": [["multiMaster", sites, /idempotency/]],
  "masking of wrong answers": [["one replica", single, /expected 2n to be 1n/]],
  availability: [
    ["w = n", leaderless({ n: 2, r: 1, w: 2, conflicts }), /to be greater than/, { timeoutMs: 1000 }],
  ],
  "faithful calls": [["a mode that folds keys", foldsKeys, /Array\(10\) \] to deeply equal/]],
  "exact values": [["a mode that sorts results", sortsResults, /expected \[ 'card', 'voucher'/]],
  "exactly once": [["a mode that submits twice", submitsTwice, /expected \d+n to be 11n/]],
  "session guarantees": [["a mode that caches queries", cachesQueries, /expected 1n to be 2n/]],
  durability: [["a mode that skips its journal", skipsJournal, /expected \[ 0n/]],
  convergence: [["a mode that ignores peers", ignoresPeers, /expected 2 to be 1/, { timeoutMs: 500 }]],
}

const guarantees = Object.keys(COUNTEREXAMPLES) as Array<Guarantee> // the record's keys
for (const guarantee of guarantees)
  for (const [name, mode, failure, options] of COUNTEREXAMPLES[guarantee])
    it(`the test of ${guarantee} fails on ${name}`, async () => {
      const bank = new Bank(mode, { ...options, drainMs: 0 })
      await bank.open()
      onTestFinished(() => bank.close())
      const tests: Array<() => Promise<void>> = []
      GUARANTEES[guarantee](bank, (_title, test) => void tests.push(test))
      await expect(async () => {
        for (const test of tests) await test()
      }).rejects.toThrow(failure)
    })
