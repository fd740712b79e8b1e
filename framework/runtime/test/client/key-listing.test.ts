import { Command, defineActor, Replicated } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { contractOf, encodeContract, ReplicaContracts, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { collect } from "../../../core/test/collect.ts"
import { listKeys } from "../../src/client/key-listing.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Note", version: 1, mode })
class Note {
  @Command()
  touch(): void {}
}

/** Lists the keys of a group whose replicas have reported these releases. Each partition holds one key. */
function listAmong(releases: ReadonlyArray<"new" | "old" | "absent">, afterAsking = releases) {
  const [definition, stated] = [defineActor(Note), new ReplicaContracts(3)]
  const voters = releases.map((_, index) => ReplicaId(`r${index}`))
  const current = contractOf([[definition, mode]])
  const report = (all: typeof releases): void => {
    for (const [index, voter] of voters.entries())
      if (all[index] === "absent") stated.markAbsent(voter)
      else
        stated.state(
          voter,
          encodeContract(all[index] === "new" ? current : { format: 1, classes: current.classes }),
        )
  }
  report(releases)
  const keys = listKeys(
    {
      group: { group: "main", partitions: 2 },
      callTo:
        ({ partition }) =>
        async () => ({ keys: [`k${partition}`], next: null }),
      contracts: {
        supportOf: (feature) => stated.supportOf(feature, voters),
        askAgain: async () => report(afterAsking),
      },
    },
    { definition, mode, closed: AbortSignal.timeout(20) },
  )
  return collect(keys)
}

describe("a listing of keys", () => {
  it("is refused while f+1 replicas run an earlier release, and works once they are upgraded", async () => {
    await expect(listAmong(["old", "new", "old"])).rejects.toThrow("r0, r2 of group main must be upgraded")
    expect(await listAmong(["old", "old", "old"], ["new", "new", "new"])).toEqual(["k0", "k1"])
  })

  it("is prevented neither by one liar nor by one replica that is down", async () => {
    expect(await listAmong(["old", "new", "new"])).toEqual(["k0", "k1"])
    expect(await listAmong(["absent", "new", "new"])).toEqual(["k0", "k1"])
  })

  it("is not sent to replicas that may be too old to have a contract", async () => {
    await expect(listAmong(["absent", "absent", "new"])).rejects.toMatchObject({ _tag: "Overloaded" })
  })
})
