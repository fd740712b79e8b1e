import { Command, Replicated } from "@lockstep/actor"
import { type Digest, repeatsBuild } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { candidateBuildOf, possibleBuildsOf } from "@lockstep/runtime"
import { expect, it } from "vitest"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  value = 0

  @Command()
  add(): number {
    return ++this.value
  }
}

/** The digests that earlier releases give this class under the name "v1". */
const CODE_IN_0_3_0 = "3a838875612a8f982d05b95f6478aca49d1bdee18c1e3d2afd7866bd5fd23b83"
const CODE_IN_0_2_0 = "81f9993780bc376f42b6d29b92876c5a917832dee61a6c2facd11f1e41aca586"
const CODE_IN_0_1_0 = "25b0f7d55240b3200c7753ed74bb698c0ed1f52b433487c1bc2ae0fef171a4f2"
const CODE_IN_0_0_2 = "b8bb66500222a9a883269411d0e10efc0bc7fe1dc5f22a5bfe7615dc1d3cd995"
const EARLIER = [CODE_IN_0_3_0, CODE_IN_0_2_0, CODE_IN_0_1_0, CODE_IN_0_0_2]

it("finds the builds that a class has in earlier releases, so that the upgrade gate recognises the running code", async () => {
  const { build: current } = await candidateBuildOf([Counter], "v1")
  const codes = (await possibleBuildsOf([Counter], "v1")).map(({ code }) => code)
  expect(codes).toEqual([current.code, ...EARLIER])
})

it("lists those digests in its build, so that it takes over from a killed group", async () => {
  const { build } = await candidateBuildOf([Counter], "v1")
  const { build: other } = await candidateBuildOf([Counter], "v2")
  const repeats = (next: typeof build) =>
    EARLIER.map((code) => repeatsBuild(next, { ...build, code: code as Digest }))
  expect([repeats(build), repeats(other)]).toEqual([EARLIER.map(() => true), EARLIER.map(() => false)])
})

it("covers variables by their digests, but not in the builds of earlier releases", async () => {
  const [one, five] = await Promise.all(
    ["one cent", "five cents"].map(async (FEE) => (await candidateBuildOf([Counter], "v1", { FEE })).build),
  )
  expect(one?.code).not.toBe(five?.code)
  expect(one?.parts.get("variable FEE")).toMatch(/^[\da-f]{16}$/)
  const [, ...earlier] = await possibleBuildsOf([Counter], "v1", { FEE: "one cent" })
  expect(earlier.map(({ code }) => code)).toEqual(EARLIER)
})
