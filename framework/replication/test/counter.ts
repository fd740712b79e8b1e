import { Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"

export const byzantine = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Counter", version: 1, mode: byzantine })
export class Counter {
  value = 0

  @Command()
  add(amount: number): number {
    if (amount < 0) throw new ActorError("Negative", { amount })
    this.value += amount
    return this.value
  }

  @Query()
  text(length: number): string {
    return "x".repeat(length)
  }

  @Query()
  get(): number {
    return this.value
  }
}

/** A faulty build of `Counter` that returns wrong results. Its state is correct. */
@Replicated({ name: "Counter", version: 1, mode: byzantine })
export class LyingCounter extends Counter {
  @Command()
  override add(amount: number): number {
    return super.add(amount) + 1000
  }

  @Query()
  override text(length: number): string {
    return "y".repeat(length)
  }

  @Query()
  override get(): number {
    return -1
  }
}

/** A second faulty build, which throws instead. */
@Replicated({ name: "Counter", version: 1, mode: byzantine, onError: "keep" })
export class ThrowingCounter extends Counter {
  @Command()
  override add(amount: number): number {
    super.add(amount)
    throw new ActorError("Broken")
  }

  @Query()
  override text(): string {
    throw new ActorError("Broken")
  }

  @Query()
  override get(): number {
    throw new ActorError("Broken")
  }
}
