import { randomInt } from "node:crypto"
import { callAll } from "../callers.ts"
import type { Scale } from "../scale.ts"
import { count } from "../table.ts"
import type { Operation, Suite, SuiteAudit } from "./suite.ts"

/** The initial balance of each of a customer's two accounts. */
const OPENING_CENTS = 3_000_000
/** The customers of the second workload. They are extra ones, because Amalgamate empties accounts. */
const CONTENDED = 10

/** SmallBank. `balance` returns both balances. Other transactions return the cents that the bank has gained. */
export function smallBank(scale: Scale): Suite {
  const [customers, hot] = scale === "quick" ? [180, 10] : [18_000, 1000]
  const customer = (except?: string): string => {
    const key = String(Math.random() < 0.9 ? randomInt(hot) : randomInt(hot, customers))
    return key === except ? customer(except) : key
  }
  const next = (): Operation => {
    const [key, percent] = [customer(), randomInt(100)]
    if (percent < 15) return ["amalgamate", key, customer(key)]
    if (percent < 30) return ["balance", key]
    if (percent < 45) return ["depositChecking", key, 130]
    if (percent < 60) return ["transactSavings", key, 2020]
    if (percent < 75) return ["writeCheck", key, 500]
    return ["sendPayment", key, customer(key), 500]
  }
  const contended = (): Operation => {
    const payer = randomInt(CONTENDED)
    const payee = (payer + randomInt(1, CONTENDED)) % CONTENDED
    return ["sendPayment", String(customers + payer), String(customers + payee), 500]
  }
  const records = customers + CONTENDED
  return {
    title: "SmallBank behind node:http",
    settings: {
      source:
        "Alomari et al., The Cost of Serializability on Platforms That Use Snapshot Isolation, ICDE 2008",
      customers: `${count(customers)}; 90 % of the choices fall on ${count(hot)} of them`,
      "mix and amounts":
        "those of H-Store and OLTP-Bench: SendPayment 25 %, the paper's five transactions 15 % each",
      "ten accounts": "only SendPayment, between ten more customers, whose balances cover the payments",
      deviations:
        "one record per customer instead of three tables; equal opening balances; a declined payment counts as served",
      "two customers":
        "Lockstep and PostgreSQL use a transaction; Restate debits, and credits by an exactly-once message, without isolation",
      isolation:
        "Lockstep is strictly serializable, except for eventual reads; PostgreSQL runs at SERIALIZABLE",
      "READ COMMITTED":
        "the same PostgreSQL and statements, whose row locks suffice for these transactions; no × refers to it",
      "checked at the end": "the balances add up to the opening balances and the acknowledged changes",
    },
    type: "Customer",
    records,
    insert: (index) => ["open", String(index), OPENING_CENTS],
    workloads: { SmallBank: next, "Ten accounts": contended },
    audit: () => auditMoney(records),
  }
}

function auditMoney(customers: number): SuiteAudit {
  let expected = 2 * OPENING_CENTS * customers
  return {
    onBody(body) {
      if (!body.startsWith("[")) expected += Number(body)
    },
    async check(store) {
      let found = 0
      await callAll({ calls: customers, open: 64 }, async (index) => {
        for (const cents of [await store(["balance", String(index)])].flat()) found += Number(cents)
      })
      if (found !== expected) throw new Error(`The bank holds ${found} cents instead of ${expected}.`)
    },
  }
}
