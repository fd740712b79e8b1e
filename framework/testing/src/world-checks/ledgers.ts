import { isDeepStrictEqual } from "node:util"
import type { DeadLetter } from "@lockstep/replication"
import { type Ledger, OPENING_BALANCE } from "../workloads/accounts.ts"
import { amountOf, tokenOf } from "../workloads/payments.ts"
import type { Findings } from "./findings.ts"

/** The final records of all accounts, by address. */
type Ledgers = ReadonlyMap<string, Ledger>

/** Checks the rules that hold even if messages are lost. `holds` are the keys of the holds that still exist. */
export function checkLedgers(
  { ledgers, holds }: { readonly ledgers: Ledgers; readonly holds: ReadonlyArray<string> },
  findings: Findings,
): void {
  const all = [...ledgers.values()]
  findings.report(
    "handlers see no forged message, endless chain or wrong timer",
    all.flatMap(({ anomalies }) => anomalies),
  )
  findings.report(
    "every timer fires",
    all.flatMap(({ alarms }) => Array.from(alarms.keys())),
  )
  findings.report("deleted and expired actors are gone", holds)
  for (const { name, sent, received } of paymentsOf(ledgers)) {
    const [both, inOrder] = [
      received.filter((token) => sent.includes(token)),
      sent.filter((token) => received.includes(token)),
    ]
    if (new Set(received).size < received.length || !isDeepStrictEqual(both, inOrder))
      findings.report("messages execute at most once, and in order", [
        `${name}: sent ${sent.join()}; received ${received.join()}`,
      ])
  }
}

/** Checks that no message is lost. `dropped` has the tokens of the dead letters that an operator may have dropped. */
export function checkDelivery(
  ledgers: Ledgers,
  {
    letters,
    dropped,
  }: { readonly letters: ReadonlyArray<DeadLetter>; readonly dropped: ReadonlySet<string> },
  findings: Findings,
): void {
  const all = [...ledgers.values()]
  const [total, expected] = [all.reduce((sum, { balance }) => sum + balance, 0), all.length * OPENING_BALANCE]
  if (total !== expected)
    findings.report("money is conserved", [`the accounts hold ${total} instead of ${expected}`])
  const compare = (
    rule: string,
    name: string,
    sent: ReadonlyArray<string>,
    received: ReadonlyArray<string>,
  ): void => {
    if (!isDeepStrictEqual(sent.toSorted(), received.toSorted()))
      findings.report(rule, [`${name}: sent ${sent.join()}; received ${received.join()}`])
  }
  for (const { name, sent, received } of paymentsOf(ledgers))
    compare("every message executes exactly once", name, sent, received)
  const [scheduled, matured] = [all.flatMap((one) => one.scheduled), all.flatMap((one) => one.matured)]
  compare("every message executes exactly once", "delayed payments", scheduled, matured)
  const isKept = (token: string): boolean => !dropped.has(token)
  const doomed = all.flatMap((ledger) => ledger.doomed)
  compare(
    "exactly the failed messages are dead letters",
    "dead letters",
    doomed.filter(isKept),
    letters.map(tokenOf).filter(isKept),
  )
}

/**
 * Returns the ledgers as if the `buried` messages, whose handlers never ran, had not been sent. Their money goes to the
 * first account. Poison messages and echoes stay, because they end as dead letters anyway.
 */
export function withoutMessages(ledgers: Ledgers, buried: ReadonlyArray<DeadLetter>): Ledgers {
  // Accounts of two groups can have the same key, and so the same tokens.
  const tokens = new Set(buried.map((letter) => `${letter.delivery.senderGroup} ${tokenOf(letter)}`))
  const isKept = (address: string, token: string): boolean => !tokens.has(`${address.split(":")[0]} ${token}`)
  const lost = buried.reduce((sum, letter) => sum + amountOf(letter), 0)
  return new Map(
    [...ledgers].map(([address, ledger], index) => [
      address,
      {
        ...ledger,
        balance: ledger.balance + (index === 0 ? lost : 0),
        sent: new Map(
          [...ledger.sent].map(([to, sent]) => [to, sent.filter((token) => isKept(address, token))]),
        ),
        scheduled: ledger.scheduled.filter((token) => isKept(address, token)),
        alarms: new Map([...ledger.alarms].filter(([, { token }]) => isKept(address, token))),
      },
    ]),
  )
}

/** Returns the payments of each pair of accounts, as their sender and their receiver have recorded them. */
function paymentsOf(ledgers: Ledgers): ReadonlyArray<{
  readonly name: string
  readonly sent: ReadonlyArray<string>
  readonly received: ReadonlyArray<string>
}> {
  return [...ledgers].flatMap(([from, { sent }]) =>
    [...ledgers].map(([to, { received }]) => ({
      name: `${from} → ${to}`,
      sent: sent.get(to) ?? [],
      received: received.get(from) ?? [],
    })),
  )
}

export function receivedBy({ received }: Ledger): ReadonlyArray<string> {
  return [...received.values()].flat()
}
