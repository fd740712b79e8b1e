import { describe, expect, it } from "vitest"
import {
  crdtFieldsAdapter,
  lastWriteWinsFieldsAdapter,
  LWWRegister,
  MVRegister,
  ORMap,
  ORSet,
  PNCounter,
} from "../../src/crdt/index.ts"
import { Peer } from "./group.ts"

class Lists {
  last = new LWWRegister<Array<number>>()
  several = new MVRegister<Array<number>>()
  set = new ORSet<Array<number>>()
  map = new ORMap<Array<number>, LWWRegister<Array<number>>>(() => new LWWRegister())
}

function filled(name = "a", n = 1): Peer<Lists> {
  const peer = new Peer(name, crdtFieldsAdapter, Lists)
  peer.run(({ last, several, set, map }) => {
    for (const register of [last, several, map.at([0])]) register.set([n])
    set.add([n])
  })
  return peer
}

describe("under crdt()", () => {
  it("an in-place change to a register's value is recorded", () => {
    const peer = filled()
    const values = ({ last, several, map }: Lists): ReadonlyArray<Array<number> | undefined> => [
      last.value,
      several.values[0],
      map.at([0]).value,
    ]
    expect(peer.run(values)).toBeUndefined()
    peer.run((lists) => [2, 3].forEach((n) => values(lists).forEach((list) => list?.push(n))))
    expect(values(peer.actor).map(String)).toEqual(["1,2,3", "1,2,3", "1,2,3"])
  })

  it("a later set or remove overrides an in-place change", () => {
    const peer = filled()
    peer.run(({ last, map, set }) => {
      for (const register of [last, map.at([0])]) register.value?.push(2)
      last.set([9])
      map.remove([0])
      for (const element of set) {
        set.remove(element)
        element.push(2)
        set.add(element)
      }
    })
    expect([peer.actor.last.value, peer.actor.map.size, peer.actor.set.values]).toEqual([[9], 0, [[1, 2]]])
  })

  it("a query reads its own copy", () => {
    const made = filled().run((lists) => {
      lists.last.value?.push(2)
      crdtFieldsAdapter.endCall?.(lists, "query")
      expect(lists.last.value).toEqual([1])
    })
    expect(made).toBeUndefined()
  })

  it.each<[string, (lists: Lists) => unknown, string]>([
    ["changing an element", ({ set }) => set.values[0]?.push(2), "mutated in place"],
    ["changing a key", ({ map }) => map.keys[0]?.push(2), "mutated in place"],
    [
      "changing one of several values",
      ({ several }) => several.values[0]?.push(2),
      "Call the register's set()",
    ],
    ["deleting a field", (lists) => Reflect.deleteProperty(lists, "set"), "was deleted"],
    ["assigning a property", ({ map }) => Object.assign(map, { key: 1 }), "not extensible"],
  ])("%s is rejected", (_, command, message) => {
    const peer = filled()
    peer.join(filled("b", 2))
    expect(() => peer.run(command)).toThrow(message)
  })

  it("a map factory that returns a non-empty value is rejected", () => {
    const started = new PNCounter()
    started.add(100)
    expect(() => new ORMap(() => started)).toThrow("must return an empty value")
  })
})

describe("under lastWriteWins()", () => {
  class Session {
    user?: string = "guest"
    declare added?: number
  }

  it("a deleted field stays deleted, also against an earlier concurrent assignment", () => {
    const [a, b] = [
      new Peer("a", lastWriteWinsFieldsAdapter, Session),
      new Peer("b", lastWriteWinsFieldsAdapter, Session),
    ]
    a.run((session) => (session.added = 1), 1)
    a.run((session) => delete session.user && delete session.added, 3)
    a.hear(b.run((session) => (session.user = "bob"), 2))
    expect([a.actor.user, "added" in a.actor]).toEqual([undefined, false])
  })

  it("an assignment after a delete takes effect", () => {
    const a = new Peer("a", lastWriteWinsFieldsAdapter, Session)
    a.run((session) => delete session.user && (session.user = "ann"))
    expect(a.actor.user).toBe("ann")
  })
})
