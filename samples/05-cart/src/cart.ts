import { Command, crdt, LWWRegister, multiMaster, ORMap, PNCounter, Query, Replicated } from "lockstep"

/** Pieces of each product. */
export type Items = Readonly<Record<string, number>>

/** A cart that every site may change at any time, also while it reaches no other. Nothing of what they did is lost. */
@Replicated({ name: "cart/Cart", version: 1, onError: "rollback", mode: multiMaster({ conflicts: crdt() }) })
export class Cart {
  readonly pieces = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command()
  add(product: string, count: number): void {
    this.pieces.at(product).add(count)
  }

  /** Takes out what is there. What another site adds at the same time stays. */
  @Command()
  remove(product: string): void {
    this.pieces.remove(product)
  }

  @Query()
  items(): Items {
    return Object.fromEntries([...this.pieces].map(([product, count]) => [product, count.value]))
  }
}

/** The same cart as one value, for comparison: of two sites that change it at the same time, the later one overwrites the other. */
@Replicated({
  name: "cart/OverwrittenCart",
  version: 1,
  onError: "rollback",
  mode: multiMaster({ conflicts: crdt() }),
})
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
