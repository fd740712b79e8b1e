import { TRANSACTION_WORKLOADS } from "../workloads/transactions.ts"
import type { Scenario } from "./scenario.ts"

export function transactionWorkloadNameOf(seed: number): string {
  return TRANSACTION_WORKLOADS[seed % TRANSACTION_WORKLOADS.length]?.name ?? ""
}

/** Completes a scenario whose workload has transactions. Groups that split have a workload of their own. */
export function withTransactions(scenario: Scenario): Scenario {
  if ("groups" in scenario) return { ...scenario, hasTransactions: true }
  // The oracle does not know the size of a refusal, and would miscount a session's bytes.
  return { ...scenario, sessionLimits: { ...scenario.sessionLimits, answerBytesMax: 2 ** 24 } }
}
