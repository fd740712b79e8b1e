import { Command, defineActor, Replicated } from "@lockstep/actor"
import { crdt, LWWRegister, multiMaster, MVRegister, ORMap, ORSet } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Amount, AMOUNT } from "../../../testing/src/workloads/odd-values.ts"
import { areLegacyChanges } from "../../src/crdt/change.ts"
import { crdtFieldsAdapter as adapter } from "../../src/crdt/state.ts"
import { Peer } from "./group.ts"

@Replicated({ name: "Tag", version: 1, mode: multiMaster({ conflicts: crdt() }), values: [AMOUNT] })
class Tag {
  price = new LWWRegister<unknown>()
  offers = new ORMap<Amount, MVRegister<unknown>>(() => new MVRegister())
  seen = new ORSet<object>()

  @Command()
  touch(): void {}
}

function run(command: (tag: Tag) => void) {
  const [peer, definition] = [new Peer("r0", adapter, Tag), defineActor(Tag)]
  const tag = adapter.activate(definition, undefined, peer.name) as Tag
  command(tag)
  const made = peer.record(adapter.changesOf(tag))
  return {
    isLegacy: made && areLegacyChanges(made.operations),
    tag: adapter.activate(definition, peer.row) as Tag,
  }
}

it("keeps the order of keys, Buffers and values in registers, and values as keys", () => {
  const { tag, isLegacy } = run(({ price, offers }) => {
    price.set({ voucher: 1, card: 2 })
    offers.at(new Amount(5n)).set(Buffer.from("tea"))
  })
  expect([JSON.stringify(tag.price.value), isLegacy]).toEqual(['{"voucher":1,"card":2}', false])
  expect([...tag.offers].map(([key, { values }]) => [key.cents, String(values)])).toEqual([[5n, "tea"]])
})

it("finds an element whatever the order of its keys", () => {
  const { tag, isLegacy } = run(({ seen }) => seen.add({ b: 19, a: 20 }))
  expect([tag.seen.has({ a: 20, b: 19 }), isLegacy]).toEqual([true, true])
})

it("holds values in a unit test, outside any replica", () => {
  const { price } = new Tag()
  price.set(new Amount(3n))
  expect(price.value).toHaveProperty("cents", 3n)
})
