import { type ActorContext, Command, Query, Replicated, stateMachine } from "lockstep"

// This module is deployed with its types stripped, so it calls the decorators as functions.

// Other processes take these from here, to get the same checkout as the classes.
export { connect, host } from "lockstep"

export class UserRecord {
  fields: Array<string> = []

  insert(fields: Array<string>): void {
    this.fields = fields
  }

  update(field: number, value: string): void {
    this.fields[field] = value
  }

  read(): ReadonlyArray<string> {
    return this.fields
  }
}

export class Customer {
  savings = 0
  checking = 0

  open(cents: number): void {
    this.savings = this.checking = cents
  }

  balance(): ReadonlyArray<number> {
    return [this.savings, this.checking]
  }

  depositChecking(cents: number): number {
    this.checking += cents
    return cents
  }

  transactSavings(cents: number): number {
    if (this.savings + cents < 0) return 0
    this.savings += cents
    return cents
  }

  /** An overdraft costs a dollar. */
  writeCheck(cents: number): number {
    const charged = this.savings + this.checking < cents ? cents + 100 : cents
    this.checking -= charged
    return -charged
  }

  amalgamate(to: string, context: ActorContext): number {
    context.call(Customer, to).depositChecking(this.savings + this.checking)
    this.savings = this.checking = 0
    return 0
  }

  sendPayment(to: string, cents: number, context: ActorContext): number {
    if (this.checking < cents) return 0
    this.checking -= cents
    context.call(Customer, to).depositChecking(cents)
    return 0
  }
}

export class Counter {
  value = 0

  add(amount: number): number {
    return (this.value += amount)
  }

  /** Adds one, and computes for some steps. */
  compute(steps: number): number {
    let mixed = ++this.value
    for (let i = 0; i < steps; i++) mixed = Math.imul(mixed ^ (mixed >>> 15), 0x2c1b3c6d)
    return mixed
  }
}

export const QUERIES: ReadonlySet<string> = new Set(["read", "balance"])
const TRANSACTIONS: ReadonlySet<string> = new Set(["amalgamate", "sendPayment"])

/** Decorates a class, and returns it. */
export function replicate(type: new () => object): new () => object {
  for (const [name, method] of Object.entries(Object.getOwnPropertyDescriptors(type.prototype)))
    if (name !== "constructor") Reflect.apply(decoratorOf(name), undefined, [type.prototype, name, method])
  const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
  Replicated({ name: type.name, version: 1, mode })(type)
  return type
}

function decoratorOf(name: string) {
  if (QUERIES.has(name)) return Query()
  return TRANSACTIONS.has(name) ? Command({ transaction: "group" }) : Command()
}
