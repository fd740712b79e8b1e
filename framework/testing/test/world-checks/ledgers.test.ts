import { encode } from "@lockstep/core"
import type { DeadLetter } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Account } from "../../src/workloads/accounts.ts"
import { Findings } from "../../src/world-checks/findings.ts"
import { checkDelivery, withoutMessages } from "../../src/world-checks/ledgers.ts"

/** Returns the rules that break if an account has paid 5 twice, nothing has arrived, and these payments are buried. */
function brokenRules(...buried: ReadonlyArray<string>): ReadonlyArray<string> {
  const payer = Object.assign(new Account(), { sent: new Map([["payee", ["first", "second"]]]) })
  payer.balance -= 10
  const ledgers = new Map(Object.entries({ "shop:payer": payer, payee: new Account() }))
  const letters = buried.map(
    (token) =>
      ({
        delivery: { senderGroup: "shop", message: { member: "credit", args: encode([token, 5]) } },
      }) as unknown as DeadLetter, // the checks read no other field
  )
  const findings = new Findings()
  checkDelivery(withoutMessages(ledgers, letters), { letters: [], dropped: new Set() }, findings)
  return findings.failures.map(({ rule }) => rule)
}

it("a buried message explains its own absence, and no other", () => {
  expect(brokenRules("first", "second")).toEqual([])
  expect(brokenRules("first")).toEqual(["money is conserved", "every message executes exactly once"])
})
