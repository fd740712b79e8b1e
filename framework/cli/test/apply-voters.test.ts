import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { describe, expect, it } from "vitest"
import { planVoterChanges } from "../src/apply/voters.ts"
import type { Deployment } from "../src/deployment/deployment.ts"

const names = ["r1", "r2"]

/** Returns the plan for a manifest whose replicas are the voters. Each voter reports one of `partitions`. */
async function planOf(
  ...partitions: ReadonlyArray<{ applied: number; inSync: Array<string>; leased?: true }>
) {
  const survey = {
    rosters: [{ epoch: 2, voters: names, standbys: [] }],
    replicas: partitions.map(({ applied, ...term }, index) => ({
      replica: names[index],
      partitions: [{ partition: 0, epoch: 2, role: "voter", applied, term }],
    })),
  }
  const steps = await planVoterChanges(
    { names } as unknown as Deployment,
    survey as unknown as GroupStatusSnapshot,
  )
  return steps.map(({ text }) => text)
}

describe("lockstep apply, with a removed replica in the in-sync set", () => {
  const all = ["r0", ...names]

  it("repeats the removal if there is no primary", async () => {
    expect(await planOf({ applied: 9, inSync: all }, { applied: 9, inSync: all })).toEqual([
      "finish the removal of r0, which blocks an election",
    ])
  })

  it("leaves the removal to a primary that has a lease", async () => {
    expect(await planOf({ applied: 9, inSync: all }, { applied: 9, inSync: all, leased: true })).toEqual([])
  })

  it("ignores a voter that is behind in the log", async () => {
    expect(await planOf({ applied: 8, inSync: all }, { applied: 9, inSync: names })).toEqual([])
  })

  it("changes nothing if no voter is in sync, because no repetition would help", async () => {
    expect(await planOf({ applied: 9, inSync: ["r0"] }, { applied: 9, inSync: ["r0"] })).toEqual([])
  })
})

it("removes the last in-sync replica although no voter is ready before the unclean election", async () => {
  const reportOf = (replica: string) => {
    const term = { inSync: ["r0"], offer: { candidate: { replica }, lastTerm: 1, position: 1 } }
    return {
      replica,
      live: true,
      partitions: [{ partition: 0, role: "voter", caughtUp: true, applied: 9, term }],
    }
  }
  const rosters = [{ epoch: 1, voters: ["r0", ...names], standbys: [] }]
  const survey = { rosters, replicas: names.map(reportOf) } as unknown as GroupStatusSnapshot
  const waitFor = async (find: (now: GroupStatusSnapshot) => Array<string>) => find(survey)[0]
  const deployment = { names, classes: { mode: { quorum: 1 } }, waitFor } as unknown as Deployment
  expect(await planVoterChanges(deployment, survey)).toMatchObject([{ text: "change the voters: remove r0" }])
})
