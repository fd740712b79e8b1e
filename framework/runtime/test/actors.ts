import { ActorError, Command, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"

/** Three replicas, with a quorum of two matching votes. */
const masked = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "test/Counter", version: 1, mode: masked })
export class Counter {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return this.value
  }

  @Query()
  read(): number {
    return this.value
  }
}

/** Fails in every way: invalid argument, `ActorError` and unexpected exception. */
@Replicated({ name: "test/Purse", version: 1, mode: masked })
export class Purse {
  coins = 0n

  @Command({ args: [z.bigint().positive()] })
  put(amount: bigint): bigint {
    this.coins += amount
    return this.coins
  }

  @Command()
  take(amount: bigint): bigint {
    if (amount > this.coins) throw new ActorError("TooFew", { coins: this.coins, wanted: [amount] })
    this.coins -= amount
    return this.coins
  }

  @Command()
  stumble(): number {
    throw new RangeError("a secret of the actor's")
  }
}

/** Accepts and returns strings of any length. */
@Replicated({ name: "test/Book", version: 1, mode: masked })
export class Book {
  pages = 0

  @Command()
  write(text: string): number {
    this.pages += text.length
    return this.pages
  }

  @Command()
  bind(_note: object): number {
    return this.pages
  }

  @Query()
  print(length: number): string {
    return "x".repeat(length)
  }
}

/** Has a different mode, and so a separate partition client: three replicas, and one reply suffices. */
@Replicated({ name: "test/Quick", version: 1, mode: stateMachine({ faults: 2, faultModel: "crash" }) })
export class Quick {
  names: Array<string> = []

  @Command()
  add(name: string): ReadonlyArray<string> {
    this.names.push(name)
    return this.names
  }
}

/** The classes that a three-replica group hosts in these tests. */
export const actors = [Counter, Purse, Book, Quick]

/** A build of Counter that returns wrong results. */
@Replicated({ name: "test/Counter", version: 1, mode: masked })
export class LyingCounter {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return -this.value
  }

  @Query()
  read(): number {
    return this.value
  }
}

/** A build of Counter with a different method. */
@Replicated({ name: "test/Counter", version: 1, mode: masked })
export class NewerCounter {
  value = 0

  @Command()
  reset(): number {
    this.value = 0
    return this.value
  }
}

/** A class that no replica hosts. */
@Replicated({ name: "test/Ghost", version: 1, mode: masked })
export class Ghost {
  @Query()
  boo(): string {
    return "boo"
  }
}

/** Needs five replicas. */
@Replicated({ name: "test/Wide", version: 1, mode: stateMachine({ faults: 2, faultModel: "byzantine" }) })
export class Wide {
  @Query()
  width(): number {
    return 5
  }
}

/** The primary replies without waiting for its backups. */
@Replicated({ name: "test/Primary", version: 1, mode: primaryBackup({ replication: "asynchronous" }) })
export class Primary {
  @Query()
  width(): number {
    return 1
  }
}

let tickets = 0

/** Nondeterministic: depends on process state. */
@Replicated({ name: "test/Turnstile", version: 1, mode: masked })
export class Turnstile {
  @Query()
  ticket(): number {
    return ++tickets
  }
}
