import { Command, crdt, multiMaster, PNCounter, Query, Replicated } from "lockstep"

/** A counter that every replica increments independently. */
@Replicated({
  name: "bench/MergingCounter",
  version: 1,
  mode: multiMaster({ conflicts: crdt(), replicas: 3 }),
})
export class MergingCounter {
  readonly value = new PNCounter()

  @Command()
  add(amount: number): number {
    this.value.add(amount)
    return this.value.value
  }

  @Query()
  read(): number {
    return this.value.value
  }
}

export const actors = [MergingCounter]
