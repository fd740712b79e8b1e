import { simulate } from "lockstep/testing"
import { expect, it } from "vitest"
import { Account, Email } from "../src/account.ts"

it("keeps the accounts' invariants while replicas crash, stall and return wrong results", () => {
  const owners = ["ada", "grace", "edsger"]
  const { answered } = simulate(Account, {
    seeds: 50,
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
  expect(answered).toBeGreaterThan(2500)
}, 60_000)
