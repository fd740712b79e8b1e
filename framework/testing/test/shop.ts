import { type ActorClass, type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { SimulateOptions } from "@lockstep/testing"

/** A class that reads its context, and so can be checked only by log position or replay. */
export interface Shop {
  items: number
  sold: Array<string>
  add(count: number): number
  sell(context: ActorContext): string
  left(): number
}

export function shopOf(name: string, mode: ReplicationMode): ActorClass<Shop> {
  @Replicated({ name, version: 1, mode })
  class ReplicatedShop implements Shop {
    items = 0
    sold: Array<string> = []

    @Command()
    add(count: number): number {
      this.items += count
      return this.items
    }

    @Command()
    sell(context: ActorContext): string {
      if (this.items === 0) throw new ActorError("SoldOut")
      this.items -= 1
      const ticket = context.uuid()
      this.sold.push(ticket)
      return ticket
    }

    @Query()
    left(): number {
      return this.items
    }
  }
  return ReplicatedShop
}

export const trade: SimulateOptions<Shop>["commands"] = [
  (shop, random) => shop.add(random.integer(1, 3)),
  (shop) => shop.sell(),
]

export const fewAreSold = { "few are sold": ({ sold }: Shop): boolean => sold.length < 5 }
