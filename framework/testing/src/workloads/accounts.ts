import { type ActorContext, Command, type MessageSender, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"

// The classes of the linked groups. They record what they send and receive in their own state, so the records
// share the fate of the state when a build is replaced or a partition is restored.

export const OPENING_BALANCE = 1000
export const HOLD_AMOUNT = 7

/** The token of every forged payment. */
export const FORGED_TOKEN = "forged"

/** The start of every event. */
export const EVENT_PREFIX = "credit"

/** No chain of echoes gets this long, unless the limit of hops fails. */
const ECHOES_MAX = 100

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** The records of one account. An address is `<group>:<class>:<key>`, and a token names one message. */
export interface Ledger {
  readonly balance: number
  /** The tokens of payments in order, by the receiver's address. */
  readonly sent: ReadonlyMap<string, ReadonlyArray<string>>
  /** The tokens of payments in order, by the sender's address. */
  readonly received: ReadonlyMap<string, ReadonlyArray<string>>
  /** The tokens of the delayed payments that the account has sent. */
  readonly scheduled: ReadonlyArray<string>
  /** The tokens of the delayed payments that the account has received. */
  readonly matured: ReadonlyArray<string>
  /** The tokens of the messages that must end as dead letters. */
  readonly doomed: ReadonlyArray<string>
  /** The events that the account has emitted. */
  readonly emitted: ReadonlyArray<string>
  /** The keys of the account's holds. */
  readonly holds: ReadonlyArray<string>
  /** The timers that have yet to fire, by name. */
  readonly alarms: ReadonlyMap<string, Alarm>
  readonly anomalies: ReadonlyArray<string>
}

interface Alarm {
  readonly token: string
  readonly periodMs: number
  dueMs: number
  firingsLeft: number
}

export class Account implements Ledger {
  balance = OPENING_BALANCE
  sent = new Map<string, Array<string>>()
  received = new Map<string, Array<string>>()
  scheduled: Array<string> = []
  matured: Array<string> = []
  doomed: Array<string> = []
  emitted: Array<string> = []
  holds: Array<string> = []
  alarms = new Map<string, Alarm>()
  anomalies: Array<string> = []
  serial = 0
  /** Depends on the builds that have executed this actor's commands. See `withBuildNumberInResults`. */
  executedBy = 0

  /** Pays the first account of the route, which pays the next. Each build sends another token and amount. */
  @Command()
  pay(route: ReadonlyArray<string>, padding: string, context: ActorContext): string {
    const [to = "", ...rest] = route
    const token = takeToken(this, context)
    const amount = 1 + ((this.serial + this.executedBy) % 9)
    accountAt(to, context).credit(token, amount, rest, padding)
    this.balance -= amount
    append(this.sent, to, token)
    return token
  }

  @Command()
  credit(
    token: string,
    amount: number,
    route: ReadonlyArray<string>,
    _: string,
    context: ActorContext,
  ): void {
    if (token === FORGED_TOKEN) this.anomalies.push(`a forged payment from ${context.caller} has executed`)
    this.balance += amount
    append(this.received, context.caller, token)
    const event = `${EVENT_PREFIX} ${token} ${this.executedBy}`
    context.emit(event)
    this.emitted.push(event)
    if (route.length > 0) this.pay(route, "", context)
  }

  @Command()
  payOften(to: string, count: number, paddingBytes: number, context: ActorContext): void {
    for (let i = 0; i < count; i++) this.pay([to], "x".repeat(paddingBytes), context)
  }

  /** The payment is kept or undone, as the class's `onError` says. */
  @Command()
  payAndThrow(_: string, to: string, context: ActorContext): void {
    this.pay([to], "", context)
    throw new ActorError("Poison")
  }

  @Command()
  sendPoison(to: string, payee: string, context: ActorContext): void {
    const token = takeToken(this, context)
    this.doomed.push(token)
    accountAt(to, context).payAndThrow(token, payee)
  }

  @Command()
  payLater(to: string, afterMs: number, context: ActorContext): void {
    const token = takeToken(this, context)
    context.send(classAt(to), keyAt(to), { after: afterMs }).mature(token, 5)
    this.balance -= 5
    this.scheduled.push(token)
  }

  @Command()
  mature(token: string, amount: number): void {
    this.balance += amount
    this.matured.push(token)
  }

  /** Starts an exchange that only the limit of hops ends. */
  @Command()
  shout(to: string, context: ActorContext): void {
    const token = takeToken(this, context)
    this.doomed.push(token)
    accountAt(to, context).echo(token, 0)
  }

  @Command()
  echo(token: string, count: number, context: ActorContext): void {
    if (count < ECHOES_MAX) accountAt(context.caller, context).echo(token, count + 1)
    else this.anomalies.push(`a chain of messages has reached ${count} hops`)
  }

  @Command()
  setAlarm(self: string, name: string, periodMs: number, firings: number, context: ActorContext): void {
    const token = takeToken(this, context)
    const timer = firings > 1 ? { name, every: periodMs } : { name, after: periodMs }
    context.send(classAt(self), context.key, timer).ring(name, token)
    this.alarms.set(name, { token, periodMs, dueMs: context.now + periodMs, firingsLeft: firings })
  }

  @Command()
  cancelAlarm(name: string, context: ActorContext): void {
    context.cancel(name)
    this.alarms.delete(name)
  }

  @Command()
  ring(name: string, token: string, context: ActorContext): void {
    const alarm = this.alarms.get(name)
    if (alarm?.token !== token)
      return this.complain(`timer ${name} has fired after it had ended, or was cancelled or replaced`)
    alarm.dueMs += context.missed * alarm.periodMs
    if (context.now < alarm.dueMs)
      this.complain(`timer ${name} has fired ${alarm.dueMs - context.now} ms early`)
    alarm.dueMs += alarm.periodMs
    if (--alarm.firingsLeft > 0) return
    this.alarms.delete(name)
    if (name === RECURRING_ALARM) context.cancel(name)
  }

  @Command()
  hold(key: string, afterMs: number, ending: HoldEnding, context: ActorContext): void {
    context.send(Hold, key).take(HOLD_AMOUNT, afterMs, ending)
    this.balance -= HOLD_AMOUNT
    this.holds.push(key)
  }

  @Command()
  refund(amount: number): void {
    this.balance += amount
  }

  @Command()
  complain(anomaly: string): void {
    if (this.anomalies.length < 3) this.anomalies.push(anomaly)
  }

  @Query()
  ledger(): Ledger {
    const { balance, sent, received, scheduled, matured, doomed, emitted, holds, alarms, anomalies } = this
    return { balance, sent, received, scheduled, matured, doomed, emitted, holds, alarms, anomalies }
  }
}

/** The name of an account's only recurring timer. */
export const RECURRING_ALARM = "pulse"

@Replicated({ name: "Shop", version: 1, mode, messaging: true })
export class Shop extends Account {}

@Replicated({ name: "Bank", version: 1, mode, messaging: true, onError: "keep" })
export class Bank extends Account {}

export type HoldEnding = "deleted" | "expired"

/** Keeps money for less than its lifetime, returns it, and is then deleted or expires. */
@Replicated({ name: "Hold", version: 1, mode, messaging: true, expiresAfter: 1500 })
export class Hold {
  owner = ""
  amount = 0

  @Command()
  take(amount: number, afterMs: number, ending: HoldEnding, context: ActorContext): void {
    this.owner = context.caller
    this.amount += amount
    context.send(Hold, context.key, { after: afterMs }).release(ending)
    if (ending === "deleted") context.send(Hold, context.key, { after: afterMs + 1 }).haunt(this.owner)
  }

  @Command()
  release(ending: HoldEnding, context: ActorContext): void {
    accountAt(this.owner, context).refund(this.amount)
    this.amount = 0
    if (ending === "deleted") context.delete()
  }

  @Command()
  haunt(owner: string, context: ActorContext): void {
    accountAt(owner, context).complain(`a timer of the deleted actor ${context.key} has fired`)
  }

  /** Returns another result each time it executes. Callers use idempotency keys. */
  @Command()
  redeem(context: ActorContext): string {
    context.delete()
    return context.id
  }

  @Query()
  exists(): boolean {
    return this.owner !== ""
  }
}

function takeToken(account: Account, { now, key }: ActorContext): string {
  return `${key}.${++account.serial}.${now % 1_000_000}.${account.executedBy}`
}

function append(lists: Map<string, Array<string>>, key: string, token: string): void {
  lists.set(key, [...(lists.get(key) ?? []), token])
}

function accountAt(address: string, context: ActorContext): MessageSender<Account> {
  return context.send(classAt(address), keyAt(address))
}

function classAt(address: string): new () => Account {
  return address.startsWith("shop:") ? Shop : Bank
}

function keyAt(address: string): string {
  return address.slice(address.lastIndexOf(":") + 1)
}
