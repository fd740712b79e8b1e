import { crdtFieldsAdapter, CrdtDocument } from "@lockstep/replication/crdt"
import * as fc from "fast-check"
import { YDoc } from "lockstep/yjs"
import { expect, it } from "vitest"
import {
  applyUpdate,
  decodeStateVector,
  Doc,
  encodeStateAsUpdate,
  encodeStateVector,
  Map as YMap,
  mergeUpdates,
} from "yjs"
import { runs } from "../../core/test/runs.ts"
import { type Made, Peer } from "../../replication/test/crdt/group.ts"

class Page {
  readonly content = new YDoc()
}

const edit = fc.record({
  kind: fc.constantFrom("type", "type", "type", "erase", "set", "nest", "unset"),
  place: fc.nat(40),
})
type Edit = typeof edit extends fc.Arbitrary<infer Value> ? Value : never

const bit = fc.constantFrom(0, 1)
const history = fc.array(
  fc.record({
    edit,
    author: fc.nat(2),
    /** The author whose document this one merges before the edit. */
    readsFrom: fc.nat(3),
    /** The edit's update reaches a site in this order. */
    arrival: fc.nat(99),
    site: bit,
    afterwards: fc.constantFrom(
      "wait",
      "wait",
      "wait",
      "wait",
      "batch",
      "hear",
      "join",
      "restart",
      "edit",
      "fail",
    ),
  }),
  { minLength: 4, maxLength: 12, size: "max" },
)
type History = typeof history extends fc.Arbitrary<infer Value> ? Value : never

it("shows a waiting edit as soon as the start of another author's gap arrives", () => {
  const [ann, bob] = [Object.assign(new Doc(), { clientID: 1 }), Object.assign(new Doc(), { clientID: 2 })]
  const updates: Array<Uint8Array> = []
  for (const doc of [ann, bob]) doc.on("update", (update, origin) => origin === null && updates.push(update))
  ann.getText("body").insert(0, "a")
  applyUpdate(bob, encodeStateAsUpdate(ann), "sync")
  bob.getText("body").insert(1, "!")
  for (const letter of "bc") ann.getText("body").insert(0, letter)
  const site = new Peer("a", crdtFieldsAdapter, Page)
  for (const arrived of [updates.filter((_, i) => i % 2 === 1), updates.slice(0, 1)])
    site.run(({ content }) => applyUpdate(content.doc, mergeUpdates(arrived)))
  site.run(({ content }) => expect(content.doc.getText("body").toJSON()).toBe("a!"))
})

it("keeps a cached document equal to a newly loaded one, while updates wait at both sites", async () => {
  let pendingAtBoth = 0
  const law = fc.property(fc.noBias(history), (steps) => {
    if (follow(steps).werePendingAtBoth) pendingAtBoth++
  })
  const numRuns = runs(5000, 250)
  await fc.assert(law, { numRuns })
  expect(pendingAtBoth).toBeGreaterThan(numRuns / 2)
})

/** Delivers the authors' updates to two sites, and compares a site's documents after each of its steps. */
function follow(steps: History): { readonly werePendingAtBoth: boolean } {
  const sites = [new Peer("a", crdtFieldsAdapter, Page), new Peer("b", crdtFieldsAdapter, Page)] as const
  const arrivals = withUpdates(steps).toSorted((x, y) => x.arrival - y.arrival)
  const records: Array<Made | undefined> = []
  const isPending = [false, false]
  let werePendingAtBoth = false
  for (const [i, { update, site, afterwards, edit: own }] of arrivals.entries()) {
    const [me, other] = site === 0 ? sites : [sites[1], sites[0]]
    const updates = afterwards === "batch" ? [arrivals[i + 1]?.update ?? update, update] : [update]
    const push = ({ content: { doc } }: Page): void =>
      doc.transact(() => updates.forEach((one) => applyUpdate(doc, one)))
    records.push(me.run(updates.length > 1 ? push : ({ content }) => applyUpdate(content.doc, update)))
    if (afterwards === "hear") for (const made of records) me.hear(made)
    if (afterwards === "join") me.join(other)
    if (afterwards === "restart") me.document = CrdtDocument.decode(me.row)
    if (afterwards === "edit") records.push(me.run(({ content }) => change(content.doc, own, "own")))
    if (afterwards === "fail") failAfter(me, arrivals.at(-1)?.update ?? update)
    isPending[site] = compare(me)
    werePendingAtBoth ||= isPending.every(Boolean)
  }
  for (const site of sites) for (const made of records) site.hear(made)
  expect(sites.map(compare)).toEqual([false, false])
  expect(viewOf(sites[0].actor.content.doc)).toBe(viewOf(sites[1].actor.content.doc))
  return { werePendingAtBoth }
}

function withUpdates(steps: History): ReadonlyArray<History[number] & { readonly update: Uint8Array }> {
  const docs = [1, 2, 3].map((clientID) => Object.assign(new Doc(), { clientID }))
  return steps.flatMap((step, i) => {
    const [doc, source] = [docs[step.author] ?? new Doc(), docs.at(step.readsFrom)]
    if (source !== undefined) applyUpdate(doc, encodeStateAsUpdate(source))
    const updates: Array<Uint8Array> = []
    const listener = doc.on("update", (update) => updates.push(update))
    // Long enough that a site sometimes replaces its updates with a state.
    change(doc, step.edit, `<${i}>`.repeat(step.arrival % 2 === 0 ? 1 : 60))
    doc.off("update", listener)
    return updates.length === 0 ? [] : { ...step, update: mergeUpdates(updates) }
  })
}

function change(doc: Doc, { kind, place }: Edit, word: string): void {
  const [text, map, key] = [doc.getText("body"), doc.getMap("map"), `k${place % 2}`]
  const inner = map.get(key)
  if (kind === "type") text.insert(place % (text.length + 1), word)
  else if (kind === "erase")
    text.delete(place % (text.length + 1), Math.min(4, text.length - (place % (text.length + 1))))
  else if (kind === "unset") map.delete(key)
  else if (kind === "nest") map.set(key, new YMap())
  else if (inner instanceof YMap) inner.set(key, word)
  else map.set(key, word)
}

function failAfter(site: Peer<Page>, update: Uint8Array): void {
  const command = ({ content }: Page): never => {
    applyUpdate(content.doc, update)
    throw new Error("failed")
  }
  expect(() => site.run(command)).toThrow("failed")
}

/** Compares a site's cached document with one from its row. Returns whether updates wait for earlier ones. */
function compare(site: Peer<Page>): boolean {
  const loaded = site.actor.content.doc
  const made = site.run(({ content }) => expect(viewOf(content.doc)).toBe(viewOf(loaded)))
  expect(made).toBeUndefined()
  return loaded.store.pendingStructs !== null || loaded.store.pendingDs !== null
}

function viewOf(doc: Doc): string {
  const clocks = [...decodeStateVector(encodeStateVector(doc))].toSorted(([a], [b]) => a - b)
  const map = doc.getMap("map").toJSON()
  return JSON.stringify([doc.getText("body").toJSON(), map["k0"], map["k1"], clocks])
}
