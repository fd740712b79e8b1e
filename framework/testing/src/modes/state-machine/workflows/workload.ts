import type { Random } from "../../../scheduler/random.ts"
import type { PartitionPlace } from "../../../scenario/scenario.ts"
import type { Workload } from "../../../workloads/workload.ts"
import { BANK } from "../../../workloads/payments.ts"
import { ACCOUNTS, isHostedAt } from "../linked/workload.ts"
import { effectCalls, type Plan, SagaBank, SagaShop } from "./sagas.ts"

export const SAGAS = "sagas"

/** Returns the class of one partition, and the calls to its actors. Only the shop has callers. */
export function sagasAt(place: PartitionPlace): Workload {
  const accounts = ACCOUNTS.filter((account) => isHostedAt(account, place)).slice(0, 2)
  return {
    name: SAGAS,
    actorClass: place.group === BANK ? SagaBank : SagaShop,
    determinism: "guarded",
    next(random) {
      const [{ key }, dice] = [random.pick(accounts), random.integer(0, 99)]
      if (dice < 60) return { key, member: dice < 40 ? "checkout" : "dispatch", args: [generatePlan(random)] }
      return { key, member: dice < 75 ? "approve" : "lease", args: [] }
    },
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
    effects: {
      faultRate: 0.35,
      perform({ effect }, attempt) {
        effectCalls.count-- // only calls by others remain
        return effect(attempt)
      },
    },
  }
}

function generatePlan(random: Random): Plan {
  const keyOf = (type: string): string => random.pick(ACCOUNTS.filter((one) => one.type === type)).key
  return {
    source: keyOf("Shop"),
    payer: keyOf("Bank"),
    goods: random.chance(0.1) ? 100 : random.integer(1, 5),
    price: random.chance(0.1) ? 1000 : random.integer(1, 20),
    isParallel: random.chance(0.5),
    hasChild: random.chance(0.4),
    wait: random.pick(["none", "sleep", "until", "race"]),
    waitMs: random.pick([0, 200, 1000]),
    attempts: random.pick([1, 3, 3]),
    trouble: random.chance(0.5)
      ? "none"
      : random.pick(["declined", "undeliverable", "regret", "failing-undo"]),
  }
}
