import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { CheckpointChanges } from "@lockstep/replication"
import { CheckpointStore } from "../../src/storage/store.ts"

// Writes a checkpoint store of 40 MB and copies it. The test kills this process during the copy.
const of = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
const store = new CheckpointStore(process.argv[2] ?? "", of)
const row = Buffer.alloc(100_000, "x")
store.write({
  seq: 1,
  header: Buffer.from("header"),
  state: "" as CheckpointChanges["state"],
  rows: new Map(Array.from({ length: 400 }, (_, i) => [`row ${i}`, row])),
  buckets: new Map(),
})
store.copy("diverged-at-1")
process.stdout.write("copied\n")
