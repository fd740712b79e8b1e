import { Command, crdt, LWWRegister, multiMaster, ORMap, PNCounter, Query, Replicated } from "lockstep"

/** Quantity by product. */
export type Items = Readonly<Record<string, number>>

/** A cart that any site can change at any time, even during a partition. No change is lost. */
@Replicated({ name: "cart/Cart", mode: multiMaster({ conflicts: crdt() }) })
export class Cart {
  readonly pieces = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command()
  add(product: string, count: number): void {
    this.pieces.at(product).add(count)
  }

  /** Removes the quantity that this site has seen. Concurrent additions at other sites remain. */
  @Command()
  remove(product: string): void {
    this.pieces.remove(product)
  }

  @Query()
  items(): Items {
    return Object.fromEntries([...this.pieces].map(([product, count]) => [product, count.value]))
  }
}

/**
 * The same cart as a single last-write-wins value, for comparison. Of two concurrent changes, the later
 * overwrites the earlier.
 */
@Replicated({ name: "cart/OverwrittenCart", mode: multiMaster({ conflicts: crdt() }) })
export class OverwrittenCart {
  readonly value = new LWWRegister<Items>()

  @Command()
  add(product: string, count: number): void {
    const items = this.items()
    this.value.set({ ...items, [product]: (items[product] ?? 0) + count })
  }

  @Command()
  remove(product: string): void {
    const { [product]: _, ...others } = this.items()
    this.value.set(others)
  }

  @Query()
  items(): Items {
    return this.value.value ?? {}
  }
}
