import type { ReplicationMode } from "@lockstep/replication"
import { type ActorClass, ActorError, Command, Query, Replicated } from "lockstep"
import { AMOUNT } from "../../framework/testing/src/workloads/odd-values.ts"

export interface Wallet {
  /** Returns the new balance. */
  deposit(cents: bigint): bigint
  /** Throws ActorError "Overdrawn" with the missing amount. */
  withdraw(cents: bigint): bigint
  /** Throws an error that is not an ActorError. */
  fail(): void
  /** Stores the bytes, and returns the number of stored arrays. */
  keep(bytes: Uint8Array): number
  note(notes: Record<string, unknown>): void
  /** Changes the balance, and stores an error. */
  spoil(): void
  noted(): Record<string, unknown>
  balance(): bigint
  kept(): ReadonlyArray<Uint8Array>
}

/**
 * The wallet class in any mode. A faulty replica adds `miscountsBy` to each amount that it returns, while its
 * source text stays that of the others.
 */
export function walletIn(mode: ReplicationMode, { miscountsBy = 0n } = {}): ActorClass<Wallet> {
  @Replicated({ name: "conformance/Wallet", version: 1, mode, values: [AMOUNT] })
  class InAnyMode implements Wallet {
    cents = 0n
    bytes: Array<Uint8Array> = []
    notes: Record<string, unknown> = {}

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

    @Command()
    note(notes: Record<string, unknown>): void {
      this.notes = notes
    }

    @Command()
    spoil(): void {
      this.cents++
      this.notes = { error: new RangeError() }
    }

    @Query()
    noted(): Record<string, unknown> {
      return this.notes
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
