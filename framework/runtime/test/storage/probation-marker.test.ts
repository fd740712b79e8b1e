import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { afterAll, describe, expect, it } from "vitest"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-trial-"))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

function persister(replica: string): CheckpointPersister {
  const of = { group: GroupName("g"), replica: ReplicaId(replica), partition: Partition(0), logId: "log" }
  return new CheckpointPersister(
    folder,
    { ...of, storage: "copies" },
    () => undefined,
    () => undefined,
  )
}

describe("a replica's probation", () => {
  it("survives restarts and the loss of its checkpoints, until the replica passes", () => {
    const first = persister("r0")
    expect(first.probationOptions()).toEqual({})
    first.putAside(7)
    first.setProbation("open")
    first.close()
    const second = persister("r0")
    expect(second.probationOptions()).toEqual({ probation: "open" })
    second.setProbation("passed")
    second.close()
    const third = persister("r0")
    expect(third.probationOptions()).toEqual({})
    third.close()
  })

  it("does not affect other replicas in the same folder", () => {
    const [wrong, right] = [persister("r1"), persister("r2")]
    wrong.setProbation("open")
    expect(right.probationOptions()).toEqual({})
    wrong.close()
    right.close()
  })
})
