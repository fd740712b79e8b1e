import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { afterAll, describe, expect, it } from "vitest"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-trial-"))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

function keeper(replica: string): CheckpointPersister {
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
    const first = keeper("r0")
    expect(first.probationOptions()).toEqual({})
    first.putAside(7)
    first.setProbation("open")
    first.close()
    const second = keeper("r0")
    expect(second.probationOptions()).toEqual({ probation: "open" })
    second.setProbation("passed")
    second.close()
    const third = keeper("r0")
    expect(third.probationOptions()).toEqual({})
    third.close()
  })

  it("does not affect other replicas in the same folder", () => {
    const [wrong, right] = [keeper("r1"), keeper("r2")]
    wrong.setProbation("open")
    expect(right.probationOptions()).toEqual({})
    wrong.close()
    right.close()
  })
})
