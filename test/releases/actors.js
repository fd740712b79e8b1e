// The classes of the archives. Each archive holds its own copy, with its version in RELEASE, so a change here affects
// only later archives. The module is plain JavaScript, because its bytes are part of a state machine's build.
import * as lockstep from "lockstep"

const RELEASE = "unreleased"

/** Whether the release that has written the data is this version or a later one. */
export const since = (version) => RELEASE.localeCompare(version, "en", { numeric: true }) >= 0

class Ledger {
  balance = 0
  notes = new Map()
  marks = new Set()
  last = null

  add(amount, note) {
    this.notes.set(amount % 3, note)
    this.last = {
      total: BigInt(amount) ** 9n,
      ratio: amount / 3,
      at: new Date(1_700_000_000_000 + amount),
      missing: undefined,
      bytes: new Uint8Array([1, amount % 256]),
    }
    return (this.balance += amount)
  }

  /** Does something that the versions of the execution rules treat differently. `marks` shows how far it got. */
  attempt(action, context) {
    this.marks.add(`began ${action}`)
    if (action === "refuse") throw new lockstep.ActorError("Refused")
    if (action === "throw") throw new RangeError("a bug")
    if (action === "overflow") this.marks.add(depth())
    if (action === "read the clock") this.marks.add(Date.now())
    if (action === "draw a number") this.marks.add(Math.random())
    if (action === "spread the context") this.marks.add(copyOf(context).random())
    this.marks.add(`ended ${action}`)
  }

  state() {
    return linesOf(this)
  }
}
decorate(Ledger, { add: lockstep.Command(), attempt: lockstep.Command(), state: lockstep.Query() })

class Money {
  cents

  constructor(cents) {
    this.cents = cents
  }
}

/** Has what 0.3.0 added. Such a class never runs under earlier rules, so it stands beside a plain one. */
class Book {
  balance = 0
  lines = new lockstep.Table()

  add(amount, note) {
    this.lines.set([amount % 3, amount], { text: note.text, price: new Money(BigInt(amount)) })
    return (this.balance += amount)
  }

  state() {
    return linesOf({ balance: this.balance, lines: this.lines.range({}).toArray() })
  }
}
decorate(Book, { add: lockstep.Command(), state: lockstep.Query() })

class Tally {
  balance = new lockstep.PNCounter()
  counts = new lockstep.ORMap(() => new lockstep.PNCounter())
  tags = new lockstep.ORSet()
  note = new lockstep.LWWRegister()
  notes = new lockstep.MVRegister()
  isUsed = new lockstep.EWFlag()

  add(amount, note) {
    this.balance.add(amount)
    this.counts.at(`n${amount % 7}`).add(1)
    this.tags.add(amount % 11)
    this.tags.remove((amount + 6) % 11)
    this.note.set(note)
    this.notes.set(note)
    this.isUsed.enable()
    return this.balance.value
  }

  state() {
    return linesOf({
      balance: this.balance.value,
      counts: [...this.counts].map(([key, count]) => `${key}: ${count.value}`).toSorted(),
      tags: [...this.tags].toSorted((a, b) => a - b),
      note: this.note.value,
      notes: [...this.notes.values],
      isUsed: this.isUsed.value,
    })
  }
}
decorate(Tally, { add: lockstep.Command(), state: lockstep.Query() })

/** Sends messages, sets timers and emits events. */
class Trader extends Ledger {
  pay(key, amount, context) {
    context.send(signed.bank[0], key).add(amount, "paid")
  }

  remind(group, key, when, context) {
    context.send(signed[group][0], key, when).add(1, "reminded")
  }

  announce(number, context) {
    context.emit(number)
  }
}

class Buyer extends Trader {
  isConfirmed = false

  confirm() {
    this.isConfirmed = true
  }

  *buy(amount, context) {
    const wallet = context.actor(signed.bank[0], context.key)
    yield* wallet.add(amount, "reserved")
    context.undo(wallet.add(-amount, "released"))
    const receipt = yield* context.run("receipt", async () => `receipt for ${amount}`)
    yield* context.until(() => this.isConfirmed)
    return [receipt, yield* wallet.add(amount, "bought")]
  }
}
if (since("0.1.0")) {
  const command = lockstep.Command()
  decorate(Trader, { pay: command, remind: command, announce: command })
  decorate(Buyer, { confirm: command, buy: lockstep.Workflow({ version: 1 }) })
}

const voting = { faults: 1, faultModel: "byzantine" }
const voted = lockstep.stateMachine(voting)
const coded = lockstep.stateMachine({ ...voting, checkpoints: lockstep.erasureCoded({ data: 2, parity: 1 }) })
const primary = lockstep.primaryBackup({ replication: "synchronous" })

/** The classes of each group in the archive "modes". Until 0.3.0, the replicas of `logged` had no data directories. */
export const modes = {
  voted: ledgers("Voted", voted),
  logged: ledgers("Logged", voted),
  coded: ledgers("Coded", coded),
  primary: ledgers("Primary", primary),
  ...(since("0.0.2") && {
    sites: [replicated(Tally, "Sites", { mode: lockstep.multiMaster({ conflicts: lockstep.crdt() }) })],
    quorums: [
      replicated(Ledger, "Quorums", {
        mode: lockstep.leaderless({ n: 3, r: 2, w: 2, conflicts: lockstep.lastWriteWins() }),
      }),
    ],
  }),
}

/** The classes of each group in the archive "signed". */
export const signed = since("0.1.0")
  ? {
      shop: [replicated(Buyer, "Shop", { mode: voted, messaging: true, group: "shop" })],
      bank: [replicated(Trader, "Bank", { mode: primary, messaging: true, group: "bank" })],
    }
  : { shop: [replicated(Ledger, "Shop", { mode: voted })] }

/** The manifest's classes. */
export const actors = Object.values(signed).flat()

function ledgers(name, mode) {
  const ledger = replicated(Ledger, name, { mode })
  if (!since("0.3.0")) return [ledger]
  const codec = { name: "Money", encode: ({ cents }) => cents, decode: (cents) => new Money(cents) }
  const values = [lockstep.valueClass(Money, codec)]
  return [ledger, replicated(Book, `${name}Book`, { mode, values, idempotencyPeriod: "3660 days" })]
}

/** Returns a subclass that is replicated under this name. */
function replicated(Base, name, options) {
  const { [name]: Class } = { [name]: class extends Base {} }
  lockstep.Replicated({ name, version: 1, ...options })(Class)
  return Object.assign(Class, { mode: options.mode })
}

function decorate({ prototype }, decorators) {
  for (const [name, decorator] of Object.entries(decorators))
    decorator(prototype, name, Object.getOwnPropertyDescriptor(prototype, name))
}

function copyOf(object) {
  return { ...object }
}

function depth() {
  return depth() + 1
}

/** Returns one line for each field. A line shows the types and the order of keys, which a result may lose. */
function linesOf(fields) {
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, textOf(value)]))
}

function textOf(value) {
  if (typeof value === "bigint") return `${value}n`
  if (typeof value === "string") return `'${value}'`
  if (typeof value !== "object" || value === null) return String(value)
  if (value instanceof Date) return value.toISOString()
  const items =
    Symbol.iterator in value
      ? [...value].map(textOf)
      : Object.entries(value).map(([key, item]) => `${key}: ${textOf(item)}`)
  return `${value.constructor.name}(${items.join(", ")})`
}
