import { Command, Replicated, type Steps, Workflow, type WorkflowContext } from "@lockstep/actor"
import { ActorError, type GroupName } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { ACCOUNTS, accountsOf, nextCallIn, StampedAccount } from "../../../split/workload.ts"
import { Hold } from "../../../workloads/accounts.ts"
import { SHOP } from "../../../workloads/payments.ts"
import type { Workload } from "../../../workloads/workload.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

interface Transfer {
  readonly from: { readonly type: string; readonly key: string }
  /** The class of the run's own actor. */
  readonly to: string
  readonly waitMs: number
  readonly isRegretted: boolean
}

class TransferringAccount extends StampedAccount {
  /** Money is conserved only if each step executes once, and the run either completes or is undone. */
  @Workflow({ onFailure: "fail" })
  *transfer({ from, to, waitMs, isRegretted }: Transfer, context: WorkflowContext): Steps<void> {
    const payer = context.actor(from.type === "Shop" ? SplitShop : SplitBank, from.key)
    yield* payer.adjust(-11)
    context.undo(payer.adjust(11))
    yield* context.sleep(waitMs)
    yield* context.run("notify", () => "sent", { attempts: 3, timeout: 1000, backoff: 100 })
    if (isRegretted) throw new ActorError("Regret")
    yield* context.actor(to === "Shop" ? SplitShop : SplitBank, context.key).adjust(11)
  }

  @Command()
  adjust(amount: number): void {
    this.balance += amount
  }
}

@Replicated({ name: "Shop", version: 1, mode, messaging: true })
class SplitShop extends TransferringAccount {}

@Replicated({ name: "Bank", version: 1, mode, messaging: true, onError: "keep" })
class SplitBank extends TransferringAccount {}

/** Returns the classes of one group, and the calls to its actors. */
export function workloadOf(group: GroupName): Workload {
  return {
    name: "transfers",
    ...(group === SHOP ? { actorClass: SplitShop, otherClasses: [Hold] } : { actorClass: SplitBank }),
    determinism: "guarded",
    next: (random) => {
      if (random.chance(0.88)) return nextCallIn(group, random)
      const { type, key } = random.pick(ACCOUNTS)
      const transfer = {
        from: { type, key },
        to: group === SHOP ? "Shop" : "Bank",
        waitMs: random.pick([0, 500, 2000]),
        isRegretted: random.chance(0.3),
      }
      return { key: random.pick(accountsOf(group)).key, member: "transfer", args: [transfer] }
    },
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
    effects: { faultRate: 0.3, perform: ({ effect }, attempt) => effect(attempt) },
  }
}
