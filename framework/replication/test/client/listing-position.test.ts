import { answerKeysCall, defineActor } from "@lockstep/actor"
import { ByteReader, encode, Ownership, Partition, partitioningInRefusal, partitionOf } from "@lockstep/core"
import { ListingPosition } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Agent } from "../messaging/agent.ts"

const definition = defineActor(Agent)
const KEYS = Array.from({ length: 64 }, (_, i) => `k${i}`)

/** A partition that began as one of two, and has not pruned. Key `k<i>` is in bucket 64 i, so a listing has four pages. */
function answer(partition: number, count: number, args: ReadonlyArray<string | number>) {
  const ownership = Ownership.of(Partition(partition), { partitions: count, hasSplit: count > 2 })
  const call = { args: new ByteReader(encode(args)), client: "c--rqhmv", callers: undefined, ownership }
  const isStored = (key: string) => partitionOf({ type: "Agent", key }, { partitions: 2 }) === partition % 2
  return answerKeysCall(definition, call, (bucket) =>
    KEYS.filter((key, i) => 64 * i === bucket && isStored(key)),
  )
}

function list(start: number, countAt: (page: number, partition: number) => number): ReadonlyArray<string> {
  const keys: Array<string> = []
  let position: ListingPosition | undefined = ListingPosition.start(start)
  for (let number = 0; position?.request !== undefined; number++) {
    const { partition, partitions, at } = position.request
    const page = answer(partition, countAt(number, partition), [at, partitions])
    if ("keys" in page) keys.push(...page.keys)
    const next: ListingPosition | undefined =
      "keys" in page
        ? position.after(page.next)
        : position.afterSplit(partitioningInRefusal(page.detail)?.partitions ?? 0)
    position = ListingPosition.parse(next?.format() ?? "")
  }
  return keys.toSorted()
}

it("lists each key once, between whichever pages the group splits twice", () => {
  for (let first = 0; first < 9; first += 2)
    for (let second = first; second < 20; second += 5)
      expect(list(2, (page) => (page >= second ? 12 : page >= first ? 4 : 2))).toEqual(KEYS.toSorted())
})

it("lists each key once if a partition has yet to reach the listing's count", () => {
  expect(list(8, (_, partition) => (partition === 1 ? 4 : 8))).toEqual(KEYS.toSorted())
})

it.each([
  "",
  "1",
  "[]",
  "[1]",
  '[[0,0,2,""]]',
  '[[2,1,2,""]]',
  '[[0,1,999,""]]',
  '[[0.5,1,2,""]]',
  "[[0,1,2]]",
])("does not read the position %j", (text) => expect(ListingPosition.parse(text)).toBeUndefined())
