import { readFileSync, writeFileSync } from "node:fs"
import { actorRowId, KeyIndex } from "@lockstep/actor"
import { bucketOf, StoreDamaged, StateTree } from "@lockstep/core"
import { expect, it } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"
import { checkpointOf, PLACE, temporaryFolder } from "./filled-store.ts"

it.each([
  { part: "key", sound: "ledger", damaged: "ledges" },
  { part: "class", sound: "Book", damaged: "Cook" },
])(
  "a listing reports a flipped bit in a stored $part as damage, and does not omit the key",
  ({ sound, damaged }) => {
    const [folder, id, row, tree] = [
      temporaryFolder(),
      actorRowId("Book", "ledger"),
      Buffer.from("row"),
      new StateTree(),
    ]
    const list = (): ReadonlyArray<string> => {
      const store = new CheckpointStore(folder, PLACE)
      try {
        const index = new KeyIndex(store, () => [], tree.isCoveredBy.bind(tree))
        return [...(index.keysOf("Book", (one) => tree.has(one))(bucketOf(id)) ?? [])]
      } finally {
        store.close()
      }
    }
    const store = new CheckpointStore(folder, PLACE)
    tree.set(id, row)
    store.write(checkpointOf(7, new Map([[id, row]])))
    store.close()
    expect(list()).toEqual(["ledger"])
    writeFileSync(store.file, readFileSync(store.file, "latin1").replaceAll(sound, damaged), "latin1")
    expect(list).toThrow(StoreDamaged)
  },
)
