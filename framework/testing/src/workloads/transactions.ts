import {
  type ActorClass,
  type ActorContext,
  Command,
  type Determinism,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { ActorError, digest } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { bankModel } from "../checkers/models.ts"
import type { Random } from "../scheduler/random.ts"
import { Book, migrateBook, nextCallToBook } from "./tables.ts"
import { serializabilityCheckerFor, type Workload, type WorkloadCall } from "./workload.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

const OWNERS = ["ada", "grace", "leslie"]

/** One owner's account in `bankModel`. The class keeps the changes of failed commands, but not of transactions. */
@Replicated({ name: "simulation/Purse", version: 1, mode, onError: "keep" })
class Purse {
  balance = 0n

  @Command()
  deposit(amount: bigint): bigint {
    return (this.balance += amount)
  }

  @Command({ transaction: "group" })
  transfer(to: string, amount: bigint, context: ActorContext): bigint {
    context.call(Purse, to).deposit(amount)
    if ((this.balance -= amount) < 0n) throw new ActorError("InsufficientFunds")
    return this.balance
  }

  @Query()
  read(): bigint {
    return this.balance
  }

  @Query({ transaction: "group" })
  total(context: ActorContext): bigint {
    const others = OWNERS.filter((owner) => owner !== context.key)
    return others.reduce((sum, owner) => sum + plainResultOf(context.call(Purse, owner).read()), this.balance)
  }
}

/** Returns a callee's own result, which must be no array. See `withBuildNumberInResults`. */
export function plainResultOf<Result>(result: Result): Result {
  return Array.isArray(result) ? result[2] : result
}

const bank: Workload = {
  name: "transactions-bank",
  actorClass: Purse,
  determinism: "guarded",
  checkHistory: serializabilityCheckerFor(bankModel),
  unmodelled: new Set(),
  invariants: new Map(),
  next(random) {
    const [[key = "", to], amount] = [random.shuffle(OWNERS), BigInt(random.integer(1, 60))]
    const dice = random.real()
    if (dice < 0.2) return { member: "deposit", key, args: [amount] }
    return dice < 0.8 ? { member: "transfer", key, args: [to, amount] } : { member: "total", key, args: [] }
  },
}

/** A call that a transaction makes. */
interface NestedCall extends WorkloadCall {
  readonly isCaught: boolean
}

type Ending = "return" | "refuse" | "throw" | "overflow"

/** Makes the calls that it is given. Its trail and its results depend on all that it has seen. */
class Journal extends Book {
  trail = ""
  hasWrongSender = false

  @Command({ transaction: "group" })
  inGroup(calls: ReadonlyArray<NestedCall>, ending: Ending, context: ActorContext): string {
    this.note("return", context)
    this.trail = this.survey(calls, context)
    return this.note(ending, context)
  }

  @Command({ transaction: "tag" })
  inTag(calls: ReadonlyArray<NestedCall>, ending: Ending, context: ActorContext): string {
    return this.inGroup(calls, ending, context)
  }

  @Query({ transaction: "group" })
  survey(calls: ReadonlyArray<NestedCall>, context: ActorContext): string {
    const seen = calls.map(({ key, member, args, isCaught }) => {
      const callee = context.call(this.#class, key)
      try {
        return Reflect.apply(Reflect.get(callee, member), callee, args)
      } catch (error) {
        if (!isCaught) throw error
        return error instanceof ActorError ? [error.code, error.data] : "failed"
      }
    })
    return digest(JSON.stringify([this.trail, seen])).slice(0, 10)
  }

  @Command()
  note(ending: Ending, context: ActorContext): string {
    const { id, caller, now } = context
    const seen = [this.trail, id, caller, now, context.random(), context.uuid(), Math.random(), Date.now()]
    this.trail = digest(seen.join()).slice(0, 10)
    if (ending === "refuse") throw new ActorError("Unwanted", { trail: this.trail })
    if (ending === "throw") throw new TypeError("a bug")
    return ending === "overflow" ? overflow() : this.trail
  }

  get #class(): ActorClass<Journal> {
    return this.constructor as ActorClass<Journal> // the version that the replica hosts
  }
}

function overflow(): string {
  return `${overflow()}.`
}

class MessagingJournal extends Journal {
  @Command()
  post(to: string, calls: ReadonlyArray<NestedCall>, context: ActorContext): void {
    context.send(this.constructor as ActorClass<MessagingJournal>, to).receive(context.key, calls) // as in `Journal`
  }

  /** The oracle uses the production outbox, so only the class can tell that the sender is wrong. */
  @Command({ transaction: "group" })
  receive(from: string, calls: ReadonlyArray<NestedCall>, context: ActorContext): void {
    this.hasWrongSender ||= !context.caller.endsWith(from)
    this.inGroup(calls, "return", context)
  }

  @Workflow()
  *linger(context: WorkflowContext): Steps<void> {
    yield* context.sleep(1500)
  }
}

const KEYS = ["{t}a", "{t}b", "{t}c", "{t}d", "{u}a"]
const DEPTH_MAX = 3

/** Generates a call to one of the actors that are not `running`, and rarely to one that is. */
function nextCall(random: Random, running: ReadonlyArray<string>, messaging: boolean): WorkloadCall {
  const key = random.pick(random.chance(0.03) ? KEYS : KEYS.filter((one) => !running.includes(one)))
  const call = (member: string, ...args: Array<unknown>): WorkloadCall => ({ key, member, args })
  const nested = (caller: string): ReadonlyArray<NestedCall> =>
    Array.from({ length: random.integer(1, 3) }, () => ({
      ...nextCall(random, [...running, caller], messaging),
      isCaught: random.chance(0.7),
    })).flatMap((one) => (random.chance(0.25) ? [one, one] : one))
  const ending = random.chance(0.75) ? "return" : random.pick(FAILURES)
  const mayNest = running.length < DEPTH_MAX
  if (mayNest && random.chance(running.length === 0 ? 0.5 : 0.2))
    return call(random.pick(["inGroup", "inGroup", "inTag"]), nested(key), ending)
  if (messaging && random.chance(0.25)) {
    const to = random.pick(KEYS)
    if (random.chance(running.length === 0 ? 0.4 : 0.03)) return call("linger")
    return call("post", to, running.length === 0 ? nested(to) : [])
  }
  const dice = random.real()
  if (dice < 0.45) return nextCallToBook(key, random, running.length === 0 ? 0 : 0.02)
  if (dice < 0.85) return dice < 0.77 ? call("note", ending) : call("close")
  const reads = KEYS.filter((one) => one !== key && !running.includes(one)).map((one) => {
    const [member, argument] = random.chance(0.97) ? ["survey", []] : ["note", "return"]
    return { key: one, member, args: [argument], isCaught: true }
  })
  return call("survey", reads)
}

const FAILURES: ReadonlyArray<Ending> = ["refuse", "refuse", "refuse", "refuse", "throw", "overflow"]

/** An actor that exists at the upgrade differs from one that is created later. */
function migrate(journal: Journal): object {
  return { ...migrateBook(journal), trail: `${journal.trail}+`, hasWrongSender: false }
}

interface Variant {
  readonly onError: "keep" | "rollback"
  readonly messaging?: boolean
  readonly determinism?: Determinism
}

function workloadOf(
  name: string,
  { onError, messaging = false, determinism = "guarded" }: Variant,
): Workload {
  const classOf = (more: { readonly version: number }): ActorClass => {
    @Replicated({ name: "simulation/Journal", mode, onError, messaging, ...more })
    class Versioned extends (messaging ? MessagingJournal : Journal) {}
    return Versioned
  }
  const next = { version: 2, migrations: { 1: migrate } }
  return {
    name,
    actorClass: classOf({ version: 1 }),
    nextClass: classOf(next),
    determinism,
    checkHistory: undefined,
    unmodelled: new Set(["inGroup", "inTag"]),
    invariants: new Map([["a message names its sender", (actor) => !Reflect.get(actor, "hasWrongSender")]]),
    allowedRefusals: new Set(["InvalidArgument", "StateUnsupported"]),
    next(random) {
      const call = nextCall(random, [], messaging)
      if (!call.member.startsWith("in") || random.chance(0.85)) return call
      // A repeated key needs the same call.
      const number = random.integer(0, 9)
      const calls = [
        { key: "{t}b", member: "note", args: [number < 3 ? "refuse" : "return"], isCaught: false },
      ]
      return { key: "{t}a", member: "inTag", args: [calls, "return"], idempotencyKey: `k${number}` }
    },
  }
}

export const TRANSACTION_WORKLOADS: ReadonlyArray<Workload> = [
  workloadOf("transactions", { onError: "keep" }),
  workloadOf("transactions-messages", { onError: "rollback", messaging: true }),
  bank,
  workloadOf("transactions-rollback", { onError: "rollback" }),
  workloadOf("transactions-checked", { onError: "keep", messaging: true, determinism: "checked" }),
]
