import { type ActorContext, Command, crdt, multiMaster, ORMap, PNCounter, Query, Replicated } from "lockstep"

/** Quantity by product. */
export type Items = Readonly<Record<string, number>>

/** A shopper's cart. Every replica accepts changes, so shopping goes on while others are down. */
@Replicated({ name: "shop/Cart", version: 1, group: "carts", mode: multiMaster({ conflicts: crdt() }) })
export class Cart {
  readonly pieces = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command()
  add(product: string, count: number): void {
    this.pieces.at(product).add(count)
  }

  @Query()
  items(): Items {
    return Object.fromEntries([...this.pieces].map(([product, count]) => [product, count.value]))
  }

  @Command()
  discard(context: ActorContext): void {
    context.delete()
  }
}
