/**
 * The source of an `actors.js` whose replica r2 uses another tax rate. `add()` then gets a real dissent, and
 * `note()` changes the state differently with equal answers. It runs under `lockstep dev` and in a deployment.
 * A caller must stay connected until the late vote has arrived.
 */
export const DISSENTING_CART = `import * as lockstep from "lockstep"
const TAX_PERCENT = process.env.LOCKSTEP_REPLICA === "r2" ? 21 : 19
export class Cart {
  lines = new Map()
  totalCents = 0
  add(item, cents) {
    const taxCents = Math.round((cents * TAX_PERCENT) / 100)
    this.lines.set(item, { cents, taxCents })
    return (this.totalCents += cents + taxCents)
  }
  note(item, cents) {
    this.add(item, cents)
  }
}
for (const name of ["add", "note"])
  lockstep.Command()(Cart.prototype, name, Object.getOwnPropertyDescriptor(Cart.prototype, name))
lockstep.Replicated({ name: "Cart", version: 1, mode: lockstep.stateMachine({ faults: 1, faultModel: "byzantine" }) })(Cart)
export const actors = [Cart]
`

export interface Cart {
  add(item: string, cents: number): number
  note(item: string, cents: number): void
}
