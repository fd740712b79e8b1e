import type { ReplicationMode } from "@lockstep/replication"
import { type ActorClass, ActorError, Command, Query, Replicated } from "lockstep"

export interface Wallet {
  /** Returns the new balance. */
  deposit(cents: bigint): bigint
  /** Throws ActorError "Overdrawn" with the missing amount. */
  withdraw(cents: bigint): bigint
  /** Throws an error that is not an ActorError. */
  fail(): void
  /** Stores the bytes, and returns the number of stored arrays. */
  keep(bytes: Uint8Array): number
  balance(): bigint
  kept(): ReadonlyArray<Uint8Array>
}

/**
 * The wallet class in any mode. A faulty replica adds `miscountsBy` to each amount that it returns, while its
 * source text stays that of the others.
 */
export function walletIn(mode: ReplicationMode, { miscountsBy = 0n } = {}): ActorClass<Wallet> {
  @Replicated({ name: "conformance/Wallet", version: 1, mode })
  class InAnyMode implements Wallet {
    cents = 0n
    bytes: Array<Uint8Array> = []

    @Command()
    deposit(cents: bigint): bigint {
      this.cents += cents
      return this.cents + miscountsBy
    }

    @Command()
    withdraw(cents: bigint): bigint {
      this.cents -= cents
      if (this.cents < 0n) throw new ActorError("Overdrawn", { missing: -this.cents })
      return this.cents
    }

    @Command()
    fail(): void {
      this.cents = -1n
      throw new RangeError("out of bounds")
    }

    @Command()
    keep(bytes: Uint8Array): number {
      return this.bytes.push(bytes)
    }

    @Query()
    balance(): bigint {
      return this.cents + miscountsBy
    }

    @Query()
    kept(): ReadonlyArray<Uint8Array> {
      return this.bytes
    }
  }
  return InAnyMode
}
