import { Command, crdt, leaderless, PNCounter, Query, Replicated } from "lockstep"

/** A counter that reveals a lost or duplicated write. */
@Replicated({ name: "test/Turnstile", version: 1 })
export class Turnstile {
  static readonly mode = leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })
  readonly passes = new PNCounter()

  @Command()
  pass(): void {
    this.passes.add()
  }

  @Query()
  count(): number {
    return this.passes.value
  }
}

/** The classes that a replica process hosts. */
export const actors = [Turnstile]
