import { Command, Query, Replicated, stateMachine } from "lockstep"

@Replicated({ name: "Basket", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
export class Basket {
  items: Array<Array<number>> = []

  /** Each item takes about 200 bytes of heap, and a few bytes in a row. */
  @Command()
  fill(count: number): void {
    this.items = Array.from({ length: count }, (_, id) => {
      const item: Array<number> = []
      item.push(id)
      return item
    })
  }

  @Query()
  size(): number {
    return this.items.length
  }
}

export const actors = [Basket]
