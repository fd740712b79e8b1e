import {
  type ActorDefinition,
  Command,
  type EffectOptions,
  Query,
  Replicated,
  type Step,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"

// The classes of the workflow worlds. A checkout moves goods and money in several steps, so the totals are
// conserved only if each run completes, or undoes exactly the steps that have taken effect.

export const OPENING = { money: 60, goods: 12 } as const

/** The compensation that a workflow registers right after a method or an effect of this name has succeeded. */
export const INVERSES: ReadonlyMap<string, string> = new Map([
  ["take", "putBack"],
  ["charge", "refund"],
  ["collect", "refund"],
  ["promise", "renege"],
  ["ship", "recall"],
])

/** Counts the calls of all effects' functions, by whichever caller. */
export const effectCalls = { count: 0 }

/** The choices of one checkout. */
export interface Plan {
  /** The keys of the shop that has the goods, and of the bank account that pays. */
  readonly source: string
  readonly payer: string
  readonly goods: number
  readonly price: number
  readonly isParallel: boolean
  readonly hasChild: boolean
  readonly wait: "none" | "sleep" | "until" | "race"
  readonly waitMs: number
  readonly attempts: number
  readonly trouble: "none" | "declined" | "undeliverable" | "regret" | "failing-undo"
}

/** The records of one actor. */
export interface Books {
  readonly money: number
  readonly goods: number
  /** The names of the commands that have executed for each run, by the run's id. */
  readonly journal: ReadonlyMap<string, ReadonlyArray<string>>
}

class Trader implements Books {
  money: number = OPENING.money
  goods: number = OPENING.goods
  journal = new Map<string, Array<string>>()

  @Query()
  books(): Books {
    return { money: this.money, goods: this.goods, journal: this.journal }
  }
}

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Bank", version: 1, mode, messaging: true })
export class SagaBank extends Trader {
  @Command()
  charge(run: string, price: number): void {
    if (price > this.money) throw new ActorError("NoFunds")
    book(this, run, "charge", { money: -price })
  }

  @Command()
  refund(run: string, price: number): void {
    book(this, run, "refund", { money: price })
  }

  @Workflow({ onFailure: "fail" })
  *collect(parent: string, plan: Plan, context: WorkflowContext): Steps<void> {
    const account = context.actor(SagaBank, context.key)
    yield* account.charge(parent, plan.price)
    context.undo(account.refund(parent, plan.price))
    yield* effect(context, "authorize", plan, plan.trouble === "declined")
  }
}

@Replicated({ name: "Shop", version: 1, mode, messaging: true })
export class SagaShop extends Trader {
  approvals = 0
  isClosed = false;

  @Workflow({ onFailure: "fail" })
  *checkout(plan: Plan, context: WorkflowContext): Steps<void> {
    yield* checkoutAt(this, plan, context)
  }

  /** The same steps. An effect that has used up its attempts suspends this workflow, until the operator acts. */
  @Workflow()
  *dispatch(plan: Plan, context: WorkflowContext): Steps<void> {
    yield* checkoutAt(this, plan, context)
  }

  /** Waits until the end of the world. Each build passes another fee: see {@link withFee}. */
  @Workflow()
  *lease(context: WorkflowContext): Steps<void> {
    yield* leaseAt(0, this, context)
  }

  @Command()
  take(run: string, goods: number): void {
    if (goods > this.goods) throw new ActorError("SoldOut")
    book(this, run, "take", { goods: -goods })
  }

  @Command()
  putBack(run: string, goods: number): void {
    book(this, run, "putBack", { goods })
  }

  @Command()
  deliver(run: string, goods: number, money: number): void {
    book(this, run, "deliver", { goods, money })
  }

  @Command()
  promise(): void {}

  @Command()
  renege(): void {
    throw new ActorError("Binding")
  }

  @Command()
  quote(run: string, fee: number): void {
    book(this, run, quoteOf(fee), {})
  }

  @Command()
  approve(): void {
    this.approvals++
  }

  @Command()
  close(): void {
    this.isClosed = true
  }
}

export function quoteOf(fee: number): string {
  return `quote ${fee}`
}

/** Returns the classes of a build that differs only in one argument of `lease`. */
export function withFee(
  definitions: ReadonlyMap<string, ActorDefinition>,
  fee: number,
): ReadonlyMap<string, ActorDefinition> {
  const shop = definitions.get("Shop")
  const lease = shop?.members.get("lease")
  if (shop === undefined || lease?.workflow === undefined) return definitions
  const body = function (this: object, context: unknown): Steps<void> {
    return leaseAt(fee, this as SagaShop, context as WorkflowContext) // as for the method that it replaces
  }
  const members = new Map(shop.members).set("lease", { ...lease, workflow: { ...lease.workflow, body } })
  return new Map(definitions).set("Shop", { ...shop, members })
}

function* checkoutAt(shop: SagaShop, plan: Plan, context: WorkflowContext): Steps<void> {
  const own = context.actor(SagaShop, context.key)
  if (plan.isParallel) yield* context.all([reserve(plan, context), pay(plan, context)])
  else for (const part of [reserve, pay]) yield* part(plan, context)
  if (plan.trouble === "failing-undo") {
    yield* own.promise()
    context.undo(own.renege())
  }
  const isApproved = (): boolean => shop.approvals % 2 === 1
  if (plan.wait === "sleep") yield* context.sleep(plan.waitMs)
  if (plan.wait === "until") yield* context.until(isApproved, plan.waitMs)
  if (plan.wait === "race")
    yield* context.race([
      context.until(isApproved),
      context.sleep(plan.waitMs),
      effect(context, "remind", plan),
    ])
  yield* effect(context, "ship", plan, plan.trouble === "undeliverable")
  context.undo(effect(context, "recall", plan))
  if (plan.trouble === "regret" || plan.trouble === "failing-undo") throw new ActorError("Regret")
  yield* own.deliver(context.id, plan.goods, plan.price)
}

function* leaseAt(fee: number, shop: SagaShop, context: WorkflowContext): Steps<void> {
  yield* context.actor(SagaShop, context.key).quote(context.id, fee)
  yield* context.until(() => shop.isClosed)
}

function* reserve({ source, goods }: Plan, context: WorkflowContext): Steps<void> {
  const shop = context.actor(SagaShop, source)
  yield* shop.take(context.id, goods)
  context.undo(shop.putBack(context.id, goods))
}

function* pay(plan: Plan, context: WorkflowContext): Steps<void> {
  const account = context.actor(SagaBank, plan.payer)
  yield* plan.hasChild ? account.collect(context.id, plan) : account.charge(context.id, plan.price)
  context.undo(account.refund(context.id, plan.price))
}

/** No run has two effects of one name. */
function effect(context: WorkflowContext, name: string, { attempts }: Plan, isRefused = false): Step<string> {
  const options: EffectOptions = { attempts, timeout: 2000, backoff: 100 }
  const perform = (): string => {
    effectCalls.count++
    if (isRefused) throw new ActorError("Refused")
    return name
  }
  return context.run(name, perform, options)
}

function book(
  trader: Trader,
  run: string,
  name: string,
  { money = 0, goods = 0 }: { readonly money?: number; readonly goods?: number },
): void {
  trader.money += money
  trader.goods += goods
  trader.journal.set(run, [...(trader.journal.get(run) ?? []), name])
}
