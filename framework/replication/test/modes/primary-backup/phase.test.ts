import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { CheckpointFinder } from "../../../src/modes/primary-backup/checkpoint-finder.ts"
import { checkTransition, type RunningPhase } from "../../../src/modes/primary-backup/phase.ts"
import { decodeSnapshot } from "../../../src/modes/primary-backup/snapshot.ts"
import { CheckpointDownload } from "../../../src/storage/checkpoint-download.ts"

const following: RunningPhase = { _tag: "Following" }
const finder = new CheckpointFinder(7)

function fetching(): RunningPhase & { readonly _tag: "Fetching" } {
  const options = { seq: 1, staged: [], read: decodeSnapshot, nowMs: 0 }
  return { _tag: "Fetching", download: new CheckpointDownload(ReplicaId("r1"), options), finder: undefined }
}

describe("a replica's phase", () => {
  it("does not change after the replica has ended", () => {
    expect(() => checkTransition({ _tag: "Replaced", last: following }, following)).toThrow(
      /from Replaced to Following/,
    )
  })

  it("lets a search begin during a download, but no second download", () => {
    const phase = fetching()
    expect(() => checkTransition(phase, { ...phase, finder })).not.toThrow()
    expect(() => checkTransition(phase, fetching())).toThrow(/no download replaces another/)
  })

  it("keeps the search when a download begins", () => {
    const phase: RunningPhase = { _tag: "Searching", finder }
    expect(() => checkTransition(phase, { ...fetching(), finder })).not.toThrow()
    expect(() => checkTransition(phase, fetching())).toThrow(/ends a search/)
  })
})
