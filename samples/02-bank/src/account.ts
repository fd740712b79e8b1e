import { Schema } from "effect"
import { type ActorContext, ActorError, Command, Query, Replicated, Table } from "lockstep"

const Name = Schema.toStandardSchemaV1(Schema.String.check(Schema.isMinLength(1)))
const Address = Schema.toStandardSchemaV1(Schema.String.check(Schema.isPattern(/.@./)))
const Amount = Schema.toStandardSchemaV1(Schema.BigInt.check(Schema.isGreaterThanBigInt(0n)))

/** The callers of a method that only accounts may call. Clients are refused. */
const ACCOUNTS = ["*:bank/Account"]

export interface Line {
  readonly text: string
  readonly amount: bigint
  readonly balance: bigint
}

/** One account. Its key is the owner's name. */
@Replicated({ name: "bank/Account" })
export class Account {
  email: string | null = null
  balance = 0n
  /** The statement grows without bound, so it is a table, whose entries stay on disk. */
  lines = new Table<number, Line>()

  /** Opens the account and claims the address, or does neither. */
  @Command({ transaction: "group", args: [Address, Amount] })
  open(email: string, deposit: bigint, context: ActorContext): void {
    if (this.email !== null) throw new ActorError("AlreadyOpen")
    this.email = email
    this.#book("opening deposit", deposit)
    context.call(Email, email.toLowerCase()).claim(context.key)
  }

  /** Changes both accounts or neither: if the payee refuses, the debit is undone. */
  @Command({ transaction: "group", args: [Name, Amount] })
  transfer(to: string, amount: bigint, context: ActorContext): void {
    if (to === context.key) throw new ActorError("SameAccount") // A running actor cannot be called.
    this.#book(`to ${to}`, -amount)
    context.call(Account, to).receive(context.key, amount)
  }

  @Command({ allow: ACCOUNTS })
  receive(from: string, amount: bigint): void {
    this.#book(`from ${from}`, amount)
  }

  @Query()
  currentBalance(): bigint {
    return this.balance
  }

  /** Returns the latest lines, newest first. */
  @Query()
  statement(limit: number): Array<Line> {
    return Array.from(this.lines.range({ reverse: true, limit }), ([, line]) => line)
  }

  #book(text: string, amount: bigint): void {
    if (this.email === null) throw new ActorError("NoSuchAccount")
    if (this.balance + amount < 0n) throw new ActorError("InsufficientFunds", { balance: this.balance })
    this.balance += amount
    this.lines.set(this.lines.size + 1, { text, amount, balance: this.balance })
  }
}

/** One e-mail address. A key names exactly one actor, which makes the address unique. */
@Replicated({ name: "bank/Email" })
export class Email {
  owner: string | null = null

  @Command({ allow: ACCOUNTS })
  claim(owner: string): void {
    if (this.owner !== null) throw new ActorError("EmailTaken")
    this.owner = owner
  }
}

@Replicated({ name: "bank/Auditor" })
export class Auditor {
  /** Reads all accounts in one snapshot, so it never sees half of a transfer. */
  @Query({ transaction: "group" })
  total(owners: ReadonlyArray<string>, context: ActorContext): bigint {
    return owners.reduce((sum, owner) => sum + context.call(Account, owner).currentBalance(), 0n)
  }
}
