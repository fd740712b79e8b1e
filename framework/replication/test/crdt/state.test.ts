import { describe, expect, it } from "vitest"
import {
  crdtFieldsAdapter,
  lastWriteWinsFieldsAdapter,
  MVRegister,
  ORMap,
  ORSet,
  PNCounter,
} from "../../src/crdt/index.ts"
import { Peer } from "./group.ts"

class Cart {
  readonly lines = new ORMap<string, PNCounter>(() => new PNCounter())
  readonly address = new MVRegister<string>()
  readonly tags = new ORSet<string>()

  get all(): Record<string, number> {
    return Object.fromEntries([...this.lines].map(([sku, count]) => [sku, count.value]))
  }
}

describe("an actor under crdt()", () => {
  const pair = () => [new Peer("a", crdtFieldsAdapter, Cart), new Peer("b", crdtFieldsAdapter, Cart)] as const

  it("reflects the commands of all replicas", () => {
    const [a, b] = pair()
    b.hear(a.run((cart) => cart.lines.at("book").add(2)))
    const [more, removed] = [
      a.run((cart) => cart.lines.at("book").add(3)),
      b.run((cart) => cart.lines.remove("book")),
    ]
    expect(b.actor.all).toEqual({})
    a.hear(removed)
    b.hear(more)
    expect(a.actor.all).toEqual({ book: 3 })
    expect(b.row).toEqual(a.row)
    b.run((cart) => cart.lines.remove("book"))
    expect(b.document.isEmpty).toBe(true)
  })

  it("keeps concurrent MVRegister values until a later write replaces them", () => {
    const [a, b] = pair()
    const [home, work] = [
      a.run((cart) => cart.address.set("home")),
      b.run((cart) => cart.address.set("work")),
    ]
    a.hear(work)
    b.hear(home)
    expect(a.actor.address.values).toEqual(["home", "work"])
    a.hear(b.run((cart) => cart.address.set("home")))
    expect(a.actor.address.values).toEqual(["home"])
    expect(b.row).toEqual(a.row)
  })
})

class Profile {
  name = "nobody"
  age = 0
  tags: Array<string> = []
}

describe("an actor under lastWriteWins()", () => {
  const pair = () =>
    [
      new Peer("a", lastWriteWinsFieldsAdapter, Profile),
      new Peer("b", lastWriteWinsFieldsAdapter, Profile),
    ] as const

  it("takes the later assignment of each field, and reports the lost one", () => {
    const [a, b] = pair()
    const early = a.run((profile) => Object.assign(profile, { name: "Ann", age: 3 }), 10)
    const late = b.run((profile) => (profile.name = "Bob"), 20)
    a.hear(late)
    b.hear(early)
    expect(a.actor).toEqual({ name: "Bob", age: 3, tags: [] })
    expect(b.row).toEqual(a.row)
    expect(a.lost).toEqual([{ field: "name", value: "Ann", writer: a.name, to: b.name }])
    expect(b.lost).toEqual(a.lost)
  })

  it("detects the assignment of an equal value, and in-place changes", () => {
    const [a] = pair()
    expect(a.run((profile) => void profile.name)).toBeUndefined()
    expect(a.run((profile) => (profile.name = "nobody"))).toBeDefined()
    expect(a.run((profile) => void profile.tags.push("new"))).toBeDefined()
    expect(a.run((profile) => void profile.tags.slice())).toBeUndefined()
    expect(a.actor.tags).toEqual(["new"])
  })
})
