import { actorRowId, type KeyPage, KEYS_CALL_KEY, KEYS_METHOD } from "@lockstep/actor"
import { bucketOf, StoreDamaged, ReplicaId, StateTree } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { expect, it } from "vitest"
import { CheckpointedRows } from "../../src/storage/checkpointed-rows.ts"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"

const KEYS = ["a", "b", "c", "d", "e", "f"]
const ID = actorRowId("Counter", "a")
const mode = stateMachine({ faults: 1, faultModel: "crash" })

function keysOf(group: Cluster): ReadonlyArray<string> {
  const keys: Array<string> = []
  for (let cursor: string | null = ""; cursor !== null;) {
    const call = group.call(KEYS_METHOD.name, KEYS_CALL_KEY, cursor)
    while (call.settled === 0) group.advance(100)
    const page = value(call) as KeyPage // the result of this method
    keys.push(...page.keys)
    cursor = page.next
  }
  return keys.toSorted()
}

it("a state machine's replica whose disk hides a key gives no listing, so that a peer's counts", () => {
  const group = new Cluster(mode, { checkpointEveryBatches: 2 })
  for (const name of group.names) {
    group.node(name).options = { actorBytesMax: 1 }
    group.restart(name)
  }
  for (const key of KEYS) {
    group.call("add", key, 1)
    group.advance(500)
  }
  expect(keysOf(group)).toEqual(KEYS)
  const rows = group.node(ReplicaId("r0")).disk.checkpoints.rows()
  expect(rows instanceof Map && rows.delete(ID)).toBe(true)
  expect(keysOf(group)).toEqual(KEYS)
})

it("a replica with a journal reports a key that its disk hides as damage", () => {
  const [group, tree, disk] = [new Cluster(mode), new StateTree(), new Map([[ID, Buffer.from("row")]])]
  const shelf = { read: (id: string) => disk.get(id), rows: () => disk }
  const rows = new CheckpointedRows({
    ...group.membership,
    replica: ReplicaId("r0"),
    definitions: new Map(),
    determinism: "guarded",
    shelf,
  })
  for (const [id, bytes] of disk) tree.set(id, bytes)
  rows.restore({ header: new Uint8Array(), rows: disk }, tree.root())
  expect(rows.keysOf("Counter")(bucketOf(ID))).toEqual(["a"])
  disk.clear()
  expect(() => rows.keysOf("Counter")(bucketOf(ID))).toThrow(StoreDamaged)
})
