import { type ActorContext, Command, crdt, multiMaster, ORMap, PNCounter, Query, Replicated } from "lockstep"
import { Count, Items, Key, Nothing } from "./schemas.ts"

/** A shopper's cart. Every replica accepts changes, so shopping goes on while others are down. */
@Replicated({ name: "shop/Cart", group: "carts", mode: multiMaster({ conflicts: crdt() }) })
export class Cart {
  readonly pieces = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command({ args: [Key, Count], returns: Nothing })
  add(product: string, count: number): void {
    this.pieces.at(product).add(count)
  }

  @Query({ returns: Items })
  items(): Items {
    return Object.fromEntries([...this.pieces].map(([product, count]) => [product, count.value]))
  }

  @Command({ returns: Nothing })
  discard(context: ActorContext): void {
    context.delete()
  }
}
