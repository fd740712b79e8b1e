import { expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { Cluster } from "../../harness/cluster.ts"

/** Counts the copies of an attestation that one replica sends while the log holds them back for a minute. */
function copiesIn(eachSecond: (w: Cluster) => void): number {
  const w = new Cluster(byzantine, { checkpointEveryBatches: 1 })
  w.log.late = []
  w.call("add", "a", 1)
  w.log.late = []
  for (let second = 0; second < 60; second++) {
    eachSecond(w)
    w.advance(1000)
  }
  return w.log.late.filter(({ source }) => source === "replica.r0").length
}

it("repeats an attestation ever more rarely while the log stores other entries", () => {
  expect(copiesIn((w) => w.put(Buffer.from("an entry"), "client.other"))).toBeLessThan(8)
})

it("repeats an attestation every two seconds while the log is silent", () => {
  expect(copiesIn(() => {})).toBe(30)
})
