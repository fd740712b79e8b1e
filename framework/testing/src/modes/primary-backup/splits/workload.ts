import { Replicated } from "@lockstep/actor"
import type { GroupName } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import type { Random } from "../../../scheduler/random.ts"
import { accountsOf, nextCallIn, StampedAccount } from "../../../split/workload.ts"
import { Hold } from "../../../workloads/accounts.ts"
import { SHOP } from "../../../workloads/payments.ts"
import type { Workload, WorkloadCall } from "../../../workloads/workload.ts"

const mode = primaryBackup({ replication: "synchronous" })

@Replicated({ name: "Shop", version: 1, mode, messaging: true })
class PayingShop extends StampedAccount {}

@Replicated({ name: "Bank", version: 1, mode, messaging: true, onError: "keep" })
class PayingBank extends StampedAccount {}

@Replicated({ name: "Shop", version: 1, mode })
class QuietShop extends StampedAccount {}

@Replicated({ name: "Bank", version: 1, mode })
class QuietBank extends StampedAccount {}

/** Returns the classes of one group, and the calls to its actors. Without messaging, callers only stamp and read. */
export function workloadOf(group: GroupName, { hasMessaging }: { readonly hasMessaging: boolean }): Workload {
  const paying =
    group === SHOP ? { actorClass: PayingShop, otherClasses: [Hold] } : { actorClass: PayingBank }
  return {
    name: "transfers",
    ...(hasMessaging ? paying : { actorClass: group === SHOP ? QuietShop : QuietBank }),
    determinism: "guarded",
    next: (random) =>
      hasMessaging && random.chance(0.85) ? nextCallIn(group, random) : nextQuietCallIn(group, random),
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
  }
}

function nextQuietCallIn(group: GroupName, random: Random): WorkloadCall {
  const { type, key } = random.pick(accountsOf(group))
  return random.chance(0.6)
    ? { key, member: "stamp", args: [random.bits().toString(36)] }
    : { type, key, member: "stamps", args: [] }
}
