import { readFileSync, writeFileSync } from "node:fs"
import { bucketOfRow, StoreDamaged } from "@lockstep/replication"
import { expect, it } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"
import { checkpointOf, PLACE, temporaryFolder } from "./filled-store.ts"

it("a listing reports a flipped bit in a stored key as damage, and does not omit the key", () => {
  const [folder, prefix] = [temporaryFolder(), "actor\0Book\0"]
  const id = `${prefix}ledger`
  const store = new CheckpointStore(folder, PLACE)
  store.write(checkpointOf(7, new Map([[id, Buffer.from("row")]])))
  expect([...store.ids(bucketOfRow(id), prefix)]).toEqual([id])
  store.close()
  writeFileSync(store.file, readFileSync(store.file, "latin1").replaceAll("ledger", "ledges"), "latin1")
  const damaged = new CheckpointStore(folder, PLACE)
  expect(() => damaged.ids(bucketOfRow(id), prefix)).toThrow(StoreDamaged)
  damaged.close()
})
