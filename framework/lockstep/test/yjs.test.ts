import { convergingFields } from "@lockstep/replication/merging"
import { ReplicaId } from "@lockstep/core"
import { Command, LWWRegister, ORMap, Query, Replicated } from "lockstep"
import { YDoc } from "lockstep/yjs"
import fc from "fast-check"
import { describe, expect, it } from "vitest"
import { applyUpdate, Doc, encodeStateAsUpdate, type Text } from "yjs"
import { runs } from "../../core/test/runs.ts"
import { ask, baskets, heal, merging, states, turnTo } from "../../replication/test/multi-master/harness.ts"
import { type Made, Peer } from "../../replication/test/merging/group.ts"

class Page {
  readonly title = new LWWRegister<string>()
  readonly content = new YDoc()

  get body(): Text {
    return this.content.doc.getText("body")
  }

  get text(): string {
    return this.body.toJSON()
  }

  type(at: number, text: string): void {
    this.body.insert(Math.min(at, this.body.length), text)
  }

  erase(at: number): void {
    this.body.delete(at, 1)
  }
}

const replica = (name: string, life?: string): Peer<Page> => new Peer(name, convergingFields, Page, life)

describe("a Yjs document in an actor", () => {
  it("keeps the runs whole of two people who type at one place (Weidner and Kleppmann: Fugue)", () => {
    const [a, b] = [replica("a"), replica("b")]
    b.hear(a.run((page) => page.type(0, "[]")))
    const typed = (peer: Peer<Page>, word: string): ReadonlyArray<Made | undefined> =>
      word.split("").map((letter, i) => peer.run((page) => page.type(1 + i, letter)))
    const [hello, there] = [typed(a, "hello"), typed(b, "there")]
    for (const made of hello) b.hear(made)
    for (const made of there) a.hear(made)
    expect(["[hellothere]", "[therehello]"]).toContain(a.actor.text)
    expect(b.row).toEqual(a.row)
  })

  it("stands beside fields of other types, and is changed by what editors send", () => {
    const [a, b] = [replica("a"), replica("b")]
    const editor = new Doc()
    editor.getText("body").insert(0, "Hello")
    const made = a.run((page) => {
      page.title.set("Greeting")
      applyUpdate(page.content.doc, encodeStateAsUpdate(editor))
    })
    b.hear(made)
    expect([b.actor.title.value, b.actor.text]).toEqual(["Greeting", "Hello"])
    expect(a.run((page) => void page.text)).toBeUndefined()
  })

  it("takes nothing of an update that is none", () => {
    const a = replica("a")
    a.run((page) => page.type(0, "Hello"))
    const made = a.run((page) => {
      expect(() => applyUpdate(page.content.doc, Uint8Array.of(1, 2, 3, 4, 5))).toThrow()
    })
    expect(made).toBeUndefined()
    expect(a.actor.text).toBe("Hello")
  })

  it("loses nothing where a disk was an older copy of itself, and the replica has begun another life", () => {
    const [a, b] = [replica("a"), replica("b")]
    const [kept, lost] = [a.run((page) => page.type(0, "1")), a.run((page) => page.type(1, "2"))]
    const again = replica("a", "b")
    for (const made of [kept, lost]) b.hear(made)
    again.hear(kept)
    const made = again.run((page) => page.type(1, "3"))
    b.hear(made)
    again.hear(lost)
    expect(b.actor.text.split("").toSorted()).toEqual(["1", "2", "3"])
    expect(again.row).toEqual(b.row)
  })

  it("weighs about what Yjs needs, however it was typed", () => {
    const a = replica("a")
    for (let i = 0; i < 500; i++) a.run((page) => page.type(i, "x"))
    expect(a.actor.text).toBe("x".repeat(500))
    expect(a.row.length).toBeLessThan(5 * encodeStateAsUpdate(a.actor.content.doc).length)
  })

  it("is no value of a map: what is typed while it is removed would have nothing to stand on", () => {
    expect(() => new ORMap(() => new YDoc())).toThrow(
      "an ORMap cannot hold a YDoc: make it a field of an actor",
    )
  })
})

@Replicated({ name: "Draft", version: 1, mode: merging })
class Draft {
  readonly content = new YDoc()

  /** Yields as whom Yjs has typed it. */
  @Command()
  type(text: string): number {
    this.content.doc.getText("body").insert(0, text)
    return this.content.doc.clientID
  }

  @Query()
  get(): string {
    return this.content.doc.getText("body").toJSON()
  }
}

it("is typed by one client of Yjs at each replica", () => {
  const cluster = baskets({ actors: [Draft] })
  turnTo(cluster, ReplicaId("r0"))
  const client = ask(cluster, "type", "x", "b")
  expect(ask(cluster, "type", "x", "a")).toBe(client)
  heal(cluster)
  turnTo(cluster, ReplicaId("r1"))
  expect(ask(cluster, "type", "x", "c")).not.toBe(client)
  heal(cluster)
  expect(states(cluster).size).toBe(1)
  expect(ask(cluster, "get", "x")).toBe("cab")
})

type Index = 0 | 1 | 2
type Act =
  | { readonly _tag: "Type" | "Erase"; readonly at: Index; readonly place: number }
  | { readonly _tag: "Hear" | "Join"; readonly at: Index; readonly other: Index }

const at = fc.constantFrom(0, 1, 2)
const act: fc.Arbitrary<Act> = fc.oneof(
  fc.record({ _tag: fc.constantFrom("Type", "Type", "Erase"), at, place: fc.nat(500) }),
  fc.record({ _tag: fc.constantFrom("Hear", "Hear", "Join"), at, other: at }),
)

it("has at all replicas the same bytes and every letter that nobody has erased, as operations or as states", () => {
  const law = fc.property(fc.array(act, { maxLength: 60, size: "max" }), (acts) => {
    const peers = [replica("a"), replica("b"), replica("c")] as const
    const records: Array<Made | undefined> = []
    const standing = new Set<string>()
    const hear = (peer: Peer<Page>, of: ReadonlyArray<Made | undefined>): void => {
      for (const made of of) peer.hear(made)
    }
    for (const [i, { at: index, ...does }] of acts.entries()) {
      const [me, letter] = [peers[index], String.fromCodePoint(0x4e00 + i)]
      if (does._tag === "Type") {
        // so long that states take the place of updates now and then
        records.push(me.run((page) => page.type(does.place, letter.repeat(150))))
        standing.add(letter)
      } else if (does._tag === "Erase")
        records.push(
          me.run((page) => {
            const gone = page.text[does.place]
            if (gone === undefined) return
            while (page.text.includes(gone)) page.erase(page.text.indexOf(gone))
            standing.delete(gone)
          }),
        )
      else if (does._tag === "Join") me.join(peers[does.other])
      else hear(me, records)
    }
    // whatever order causality allows
    for (let round = 0; round < records.length; round++) for (const peer of peers) hear(peer, records)
    const [one, ...others] = peers
    for (const other of others) expect(other.row).toEqual(one.row)
    expect(new Set(one.actor.text)).toEqual(standing)
  })
  fc.assert(law, { numRuns: runs(100) })
})
