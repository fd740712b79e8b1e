import type { ReplicationMode } from "@lockstep/replication"
import { type ActorContext, ActorError, Command, Query, Replicated } from "lockstep"
import { z } from "zod"

const Order = z.object({
  cents: z.int().positive(),
  fee: z.int().default(1),
  tip: z
    .number()
    .transform((euros) => euros * 100)
    .optional(),
})
const Refund = z
  .int()
  .positive()
  .refine(async (cents) => Promise.resolve(cents !== 13))

/** The owner's version of the class. Each set of options gets its own class name. */
export function tillIn(
  mode: ReplicationMode,
  options: { onError?: "keep"; idempotencyKeys?: "shared" } = {},
) {
  @Replicated({ name: ["Till", ...Object.values(options)].join("-"), version: 1, mode, ...options })
  class Till {
    cents = 100
    debits: Array<number> = []

    @Command()
    debit(cents: number, then: string): unknown {
      this.cents -= cents
      this.debits.push(cents)
      if (then === "refuse") throw new ActorError("Declined")
      if (then.startsWith("code ")) throw new ActorError(then.slice(5), "mine")
      if (then === "lookalike") throw new ActorError("RangeError", null)
      if (then === "crash") throw new RangeError("a bug")
      if (then === "overflow") return this.debit(cents, then)
      if (then === "log") return process.uptime()
      if (then === "promise") return Promise.resolve()
      if (then === "function") return () => cents
      return then === "large" ? "x".repeat(2 ** 21) : this.cents
    }

    @Command({ args: [Order, z.int().default(1)] })
    pay({ cents, fee = Number.NaN, tip = 0 }: z.input<typeof Order>, times?: number): number {
      return (this.cents -= (cents + fee + tip) * Number(times))
    }

    @Command({ args: [Refund] })
    refund(cents: number): number {
      return (this.cents += cents)
    }

    // @ts-expect-error -- as compiled without type checking
    @Query()
    price(cents: number, coupon?: { code: string }): number {
      return coupon ? cents / 2 : cents
    }

    // @ts-expect-error -- likewise
    @Query({ args: [z.int()] })
    quote(cents: number, coupon?: { code: string }): number {
      return coupon ? cents / 2 : cents
    }

    @Command({ allow: ["office"] })
    empty(): void {
      this.cents = 0
    }

    @Query({ allow: ["office"] })
    audit(): ReadonlyArray<number> {
      return this.debits
    }

    @Command()
    whoAmI(context: ActorContext): string | undefined {
      return context.callerName
    }

    @Query()
    state(): readonly [number, ReadonlyArray<number>] {
      return [this.cents, this.debits]
    }
  }
  return Till
}

/** Another team's outdated copy of the class, without schemas or `allow`. */
export function olderTillIn(mode: ReplicationMode) {
  @Replicated({ name: "Till", version: 1, mode })
  class Till {
    @Command() debit(_cents: string, _then: string): void {}
    @Command() pay(_order: object): void {}
    @Command() refund(_cents: number): void {}
    @Command() empty(): void {}
    @Command() whoAmI(_claim: object): void {}
  }
  return Till
}
