import { Command, crdt, leaderless, PNCounter, Query, Replicated } from "lockstep"

/** A pass that is lost, or applied twice, shows in its count. */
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

/** What replicas host. */
export const actors = [Turnstile]
