import { expect, it } from "vitest"
import { crdtFieldsAdapter, MVRegister, ORMap, PNCounter } from "../../src/crdt/index.ts"
import { Peer } from "./group.ts"

class Cart {
  readonly lines = new ORMap<string, PNCounter>(() => new PNCounter())
}

it.each([
  ["PNCounter", () => new PNCounter()],
  ["ORMap of MVRegister", () => new ORMap(() => new MVRegister())],
])("refuses to read a peer's map of counters as %s", (type, make) => {
  class Retyped {
    readonly lines = make()
  }
  const [old, next] = [new Peer("a", crdtFieldsAdapter, Cart), new Peer("b", crdtFieldsAdapter, Retyped)]
  next.hear(old.run((cart) => cart.lines.at("book").add(2)))
  expect(() => next.actor).toThrow(
    `\`lines\` is stored as ORMap of PNCounter, but this build declares the field as ${type}`,
  )
})
