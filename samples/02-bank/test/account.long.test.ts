import { simulate } from "lockstep/testing"
import { expect, it } from "vitest"
import { Account, Email } from "../src/account.ts"

// A world takes about half a second of processor time, so each test runs ten of them.
it.for([0, 10, 20, 30, 40])(
  "keeps the accounts' invariants while replicas crash, stall and lie, from seed %i",
  { timeout: 60_000 },
  (firstSeed) => {
    const owners = ["ada", "grace", "edsger"]
    const { answered } = simulate(Account, {
      firstSeed,
      seeds: 10,
      keys: owners,
      classes: [Email],
      commands: [
        (account, random) => account.open(`${random.pick(owners)}@example.com`, 100n),
        (account, random) => account.transfer(random.pick(owners), BigInt(random.integer(1, 100))),
        (account) => account.statement(3),
      ],
      invariants: {
        "the balance is not negative": ({ balance }) => balance >= 0n,
        "the statement adds up to the balance": ({ lines, balance }) =>
          lines.range({}).reduce((sum, [, { amount }]) => sum + amount, 0n) === balance,
      },
    })
    expect(answered).toBeGreaterThan(500)
  },
)
