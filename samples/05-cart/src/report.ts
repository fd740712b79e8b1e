import type { Items } from "./cart.ts"

/** One row of the table: a step, and the cart after it. */
export interface Row {
  readonly label: string
  readonly cart: Items
}

/** The cart at each stage of the run. */
export interface CartHistory {
  readonly before: Row
  /** Each site's cart during the partition. */
  readonly partitioned: ReadonlyArray<Row>
  /** The longest time that a shopper waited during the partition. */
  readonly longestMs: number
  readonly joined: Row
  /** The last-write-wins cart after the partition. */
  readonly overwritten: Row
}

export function print({ before, partitioned, longestMs, joined, overwritten }: CartHistory): string {
  const lines = [before, ...partitioned, joined, overwritten]
  const products = [...new Set(lines.flatMap(({ cart }) => Object.keys(cart)))].toSorted()
  const width = Math.max(...lines.map(({ label }) => label.length))
  const row = ({ label, cart }: Row): string =>
    `  ${label.padEnd(width)}${products.map((product) => String(cart[product] ?? "·").padStart(product.length + 3)).join("")}`
  return [
    "",
    `  ${" ".repeat(width)}${products.map((product) => `   ${product}`).join("")}`,
    row(before),
    "",
    `  The sites are partitioned. The longest wait for a shopper is ${Math.ceil(longestMs)} ms.`,
    "",
    ...partitioned.map(row),
    "",
    "  The partition heals.",
    "",
    row(joined),
    row(overwritten),
    "",
    `  Last-write-wins would have ${differences(joined.cart, overwritten.cart).join(", and ")}.`,
    "",
  ].join("\n")
}

/** Describes how the `wrong` cart differs from the `right` one. */
export function differences(right: Items, wrong: Items): ReadonlyArray<string> {
  const products = [...new Set([...Object.keys(right), ...Object.keys(wrong)])].toSorted()
  return products.flatMap((product) => {
    const missing = (right[product] ?? 0) - (wrong[product] ?? 0)
    if (missing === 0) return []
    return missing > 0 ? `lost ${missing} × ${product}` : `brought back ${-missing} × ${product}`
  })
}
