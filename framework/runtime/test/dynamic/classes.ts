import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import {
  crdt,
  lastWriteWins,
  leaderless,
  multiMaster,
  PNCounter,
  primaryBackup,
  stateMachine,
} from "@lockstep/replication"
import { z } from "zod"

// One class of each mode. All have `add(amount)` and `total()`.

export class Money {
  constructor(readonly cents: number) {}
}

@Replicated({
  name: "shop/Wallet",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
  messaging: true,
})
export class Wallet {
  value = 0

  @Command({ args: [z.number().int().positive()], returns: z.number() })
  add(amount: number, context: ActorContext<number>): number {
    context.emit(amount)
    return (this.value += amount)
  }

  @Query()
  total(): number {
    return this.value
  }

  @Query({
    args: [
      z.string().transform((name) => `${name}!`),
      z.object({ cents: z.number() }).transform(({ cents }) => new Money(cents)),
      z.number().default(7),
    ],
  })
  received(name: string, price: { cents: number }, count: number): Array<unknown> {
    return [name, price instanceof Money, count]
  }

  @Command({ args: [z.string().transform((text) => `${text}${Math.random()}`)] })
  salt(text: string): string {
    return text
  }

  @Command({ args: [z.string().transform(async (password) => `hash of ${password}`)] })
  protect(password: string): string {
    return password
  }
}

@Replicated({ name: "Till", version: 1, mode: primaryBackup({ replication: "synchronous" }), group: "tills" })
export class Till {
  value = 0

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }

  @Command()
  async addSlowly(amount: number): Promise<number> {
    await new Promise((resolve) => setTimeout(resolve, 700))
    return (this.value += amount)
  }

  @Query()
  total(): number {
    return this.value
  }
}

@Replicated({ name: "Likes", version: 1, mode: multiMaster({ conflicts: crdt() }) })
export class Likes {
  readonly count = new PNCounter()

  @Command()
  add(amount: number): number {
    this.count.add(amount)
    if (amount === 13) throw new ActorError("Unlucky")
    return this.count.value
  }

  @Query()
  total(): number {
    return this.count.value
  }
}

@Replicated({ name: "Score", version: 1, mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }) })
export class Score {
  value = 0

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }

  @Query()
  total(): number {
    return this.value
  }
}

export const actors = [Wallet, Till, Likes, Score]
