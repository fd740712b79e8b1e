import { decode, GroupName } from "@lockstep/core"
import type { DeadLetter } from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import { HOLD_AMOUNT, RECURRING_ALARM } from "./accounts.ts"
import type { WorkloadCall } from "./workload.ts"

/** Locates an actor of the linked groups. */
export interface ActorName {
  readonly group: GroupName
  readonly type: string
  readonly key: string
}

export const [BANK, SHOP] = [GroupName("bank"), GroupName("shop")]

/** Returns the name by which the receiver of a message knows its sender. */
export function addressOf({ group, type, key }: ActorName): string {
  return `${group}:${type}:${key}`
}

/** Generates a call to `account`, whose messages go to any of `accounts`. */
export function nextCallTo(
  account: ActorName,
  accounts: ReadonlyArray<ActorName>,
  random: Random,
): WorkloadCall {
  const call = (member: string, ...args: Array<unknown>): WorkloadCall => ({ key: account.key, member, args })
  const other = (): string => addressOf(random.pick(accounts))
  const [self, dice] = [addressOf(account), random.integer(0, 99)]
  if (dice < 45) return call("pay", Array.from({ length: random.integer(1, 3) }, other), "")
  // three of the large messages do not fit into one batch
  if (dice < 52) return call("payOften", other(), random.integer(3, 5), random.chance(0.05) ? 50_000 : 0)
  if (dice < 57) return call("payAndThrow", "", other())
  if (dice < 62) return call("sendPoison", other(), other())
  if (dice < 69) return call("payLater", other(), random.pick([0, 200, 1500]))
  if (dice < 72) return call("shout", other())
  if (dice < 82) return call("setAlarm", self, random.pick(["a", "b"]), random.pick([0, 300, 1200]), 1)
  if (dice < 86) return call("setAlarm", self, RECURRING_ALARM, random.pick([100, 400]), 3)
  if (dice < 93) return call("cancelAlarm", random.pick(["a", "b", RECURRING_ALARM]))
  return call("hold", `h${random.bits()}`, random.integer(0, 1200), random.pick(["deleted", "expired"]))
}

/** Returns the token of a message. A timer has its name before it. */
export function tokenOf(letter: DeadLetter): string {
  return String(argumentsOf(letter)[letter.delivery.message.member === "ring" ? 1 : 0])
}

/** Returns the money that a message moves. */
export function amountOf(letter: DeadLetter): number {
  const { member } = letter.delivery.message
  if (member === "credit" || member === "mature") return Number(argumentsOf(letter)[1])
  if (member === "adjust") return Number(argumentsOf(letter)[0]) // of a run, only a compensation becomes a dead letter
  return ["take", "release", "refund"].includes(member) ? HOLD_AMOUNT : 0
}

/** Whether the message must become a dead letter, also if its handler runs. */
export function isDoomed({ delivery }: DeadLetter): boolean {
  return ["payAndThrow", "echo"].includes(delivery.message.member)
}

function argumentsOf({ delivery }: DeadLetter): ReadonlyArray<unknown> {
  const args = decode(delivery.message.args)
  return Array.isArray(args) ? args : []
}
