import { NESTING_DEPTH_MAX, Unsupported } from "@lockstep/core"
import { expect, it } from "vitest"
import type { Crdt } from "../../src/crdt/crdt.ts"
import { CrdtDocument } from "../../src/crdt/document.ts"
import { crdtFieldsAdapter, ORMap, PNCounter } from "../../src/crdt/index.ts"
import { Peer } from "./group.ts"

function mapsOf(depth: number): Crdt {
  return depth === 0 ? new PNCounter() : new ORMap(() => mapsOf(depth - 1))
}

function counterIn(node: Crdt): PNCounter {
  return node instanceof ORMap ? counterIn(node.at("key")) : (node as PNCounter) // the end of `mapsOf`
}

function pairOf(depth: number) {
  class Tree {
    readonly root = mapsOf(depth)
  }
  return [new Peer("a", crdtFieldsAdapter, Tree), new Peer("b", crdtFieldsAdapter, Tree)] as const
}

it("replicates and stores maps that are nested as deeply as the formats allow", () => {
  const [a, b] = pairOf(NESTING_DEPTH_MAX)
  b.hear(a.run(({ root }) => counterIn(root).add(2)))
  expect(counterIn(b.actor.root).value).toBe(2)
  expect(CrdtDocument.decode(b.row).isEmpty).toBe(false)
})

it("refuses a write into deeper maps, which no replica could read", () => {
  const [a] = pairOf(NESTING_DEPTH_MAX + 1)
  expect(() => a.run(({ root }) => counterIn(root).add(2))).toThrow(Unsupported)
  expect(a.document.isEmpty).toBe(true)
})
