import { crdtFieldsAdapter, CrdtDocument } from "@lockstep/replication/crdt"
import { ReplicaId } from "@lockstep/core"
import { Command, LWWRegister, ORMap, Query, Replicated } from "lockstep"
import { YDoc } from "lockstep/yjs"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { applyUpdate, Doc, encodeStateAsUpdate, type Map as YMap, type Text } from "yjs"
import { runs } from "../../core/test/runs.ts"
import {
  ask,
  baskets,
  heal,
  merging,
  states,
  turnTo,
} from "../../replication/test/modes/multi-master/harness.ts"
import { type Made, Peer } from "../../replication/test/crdt/group.ts"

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

const replica = (name: string, life?: string): Peer<Page> => new Peer(name, crdtFieldsAdapter, Page, life)

describe("a Yjs document in an actor", () => {
  it("does not interleave concurrent typing at one position (Weidner and Kleppmann: Fugue)", () => {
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

  it("coexists with fields of other types, and applies updates from editors", () => {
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

  it("is unchanged by a malformed update", () => {
    const a = replica("a")
    a.run((page) => page.type(0, "Hello"))
    const made = a.run((page) => {
      expect(() => applyUpdate(page.content.doc, Uint8Array.of(1, 2, 3, 4, 5))).toThrow()
    })
    expect(made).toBeUndefined()
    expect(a.actor.text).toBe("Hello")
  })

  it("loses nothing if a replica restarts from an older disk as a new incarnation", () => {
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

  it("stays within five times the size of the Yjs state when typed letter by letter", () => {
    const a = replica("a")
    for (let i = 0; i < 500; i++) a.run((page) => page.type(i, "x"))
    expect(a.actor.text).toBe("x".repeat(500))
    expect(a.row.length).toBeLessThan(5 * encodeStateAsUpdate(a.actor.content.doc).length)
  })

  it("cannot be a map value, because edits concurrent with a removal would lose their base", () => {
    expect(() => new ORMap(() => new YDoc())).toThrow(
      "An ORMap cannot hold a YDoc. Make it a field of an actor",
    )
  })
})

/** Simulates two editors that type, erase and occasionally sync. Returns their updates and the final text. */
function twoAuthors(edits: ReadonlyArray<number>): { updates: ReadonlyArray<Uint8Array>; text: string } {
  const [ann, bob] = [Object.assign(new Doc(), { clientID: 1 }), Object.assign(new Doc(), { clientID: 2 })]
  const updates: Array<Uint8Array> = []
  for (const doc of [ann, bob]) doc.on("update", (update, origin) => origin === null && updates.push(update))
  for (const [i, n] of edits.entries()) {
    const [me, other] = n % 2 === 0 ? [ann, bob] : [bob, ann]
    if (n % 3 === 0) applyUpdate(me, encodeStateAsUpdate(other), "sync")
    const body = me.getText("body")
    if (n % 5 === 0 && body.length > 3) body.delete(n % (body.length - 3), 3)
    else body.insert(n % (body.length + 1), `word number ${i} `)
  }
  applyUpdate(ann, encodeStateAsUpdate(bob), "sync")
  return { updates, text: ann.getText("body").toJSON() }
}

it("keeps two authors' updates in any order, across sites, restarts and compactions", async () => {
  const numbers = fc.noShrink(fc.noBias(fc.array(fc.nat(9999), { minLength: 120, maxLength: 120 })))
  const law = fc.property(numbers, numbers, fc.constantFrom(5, 30, 1000), (edits, dice, delayMax) => {
    const { updates, text } = twoAuthors(edits)
    const arrivals = updates.map((update, i) => ({
      update,
      n: dice[i] ?? 0,
      time: i + ((dice[i] ?? 0) % delayMax),
    }))
    const [a, b] = [replica("a"), replica("b")]
    const records: Array<Made | undefined> = []
    for (const { update, n } of arrivals.toSorted((x, y) => x.time - y.time)) {
      const [me, other] = n < 5000 ? [a, b] : [b, a]
      records.push(me.run((page) => applyUpdate(page.content.doc, update)))
      if (n % 7 === 0) for (const made of records) me.hear(made)
      if (n % 17 === 0) me.join(other)
      if (n % 19 === 0) me.document = CrdtDocument.decode(me.row)
    }
    for (const peer of [a, b]) {
      for (const made of records) peer.hear(made)
      expect(peer.run((page) => expect(page.text).toBe(text))).toBeUndefined()
      expect(peer.actor.text).toBe(text)
    }
  })
  await fc.assert(law, { numRuns: runs(20, 4) })
})

describe("the Yjs document in memory", () => {
  it("is reused across local and remote changes", () => {
    const [a, b] = [replica("a"), replica("b")]
    const docs = new Set<Doc>()
    for (let i = 1; i <= 20; i++) {
      b.hear(a.run((page) => page.type(0, "a")))
      a.hear(b.run((page) => page.type(0, "b")))
      a.run((page) => {
        docs.add(page.content.doc)
        expect(page.text).toBe("ba".repeat(i))
      })
    }
    expect(docs.size).toBe(1)
  })

  it("discards changes that were not stored", () => {
    const a = replica("a")
    let body: Text | undefined
    a.run((page) => page.type(0, "kept"))
    const before = a.document.copy()
    a.run((page) => page.type(0, "discarded"))
    a.document = before
    a.run((page) => expect((body = page.body).toJSON()).toBe("kept"))
    body?.insert(0, "late")
    a.run((page) => page.body.observe(() => expect.fail("an observer outlived its batch")))
    a.run((page) => page.type(4, "!"))
    a.run((page) => expect(page.text).toBe("kept!"))
  })

  it("rejects changes that Yjs does not report", () => {
    const a = replica("a")
    const edit = (change: (map: YMap<object>) => unknown): unknown =>
      a.run((page) => void change(page.content.doc.getMap("map")))
    edit((map) => map.set("k", { n: 1 }))
    expect(() => edit((map) => Object.assign(map.get("k") ?? {}, { n: 2 }))).toThrow("mutated in place")
    expect(() => edit((map) => map.set("sub", new Doc()).getText().insert(0, "x"))).toThrow("subdocument")
    edit((map) => expect(map.toJSON()).toEqual({ k: { n: 1 } }))
    edit((map) => map.set("k", Object.assign(map.get("k") ?? {}, { n: 3 })))
    expect(a.actor.content.doc.getMap("map").toJSON()).toEqual({ k: { n: 3 } })
  })
})

@Replicated({ name: "Draft", version: 1, mode: merging })
class Draft {
  readonly content = new YDoc()

  /** Returns the Yjs client id that made the edit. */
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

it("uses one Yjs client id per replica", () => {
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

it("converges to the same bytes and keeps every unerased letter, whether operations or states are exchanged", async () => {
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
        // Long enough that updates are sometimes compacted into a state.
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
    // Deliver in any order that causality allows.
    for (let round = 0; round < records.length; round++) for (const peer of peers) hear(peer, records)
    const [one, ...others] = peers
    for (const other of others) expect(other.row).toEqual(one.row)
    expect(new Set(one.actor.text)).toEqual(standing)
  })
  await fc.assert(law, { numRuns: runs(100) })
})
