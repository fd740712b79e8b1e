import { initialRoster, ReplicaId } from "@lockstep/core"
import { type GroupOverview, slownessNoticesOf } from "@lockstep/operator/readers"
import type { SlowPart } from "@lockstep/runtime"
import { describe, expect, it } from "vitest"
import { renderOverview } from "../../console/src/views/overview.ts"
import { assessHealth } from "../../operator/src/readers/status/health.ts"
import { formatOverview } from "../src/status/terminal.ts"

const DISK: SlowPart = { server: "n1", part: "disk", latencyMs: 400 }
const STARVED: SlowPart = { part: "process", latencyMs: 450 }

/** A group with one voter for each list of findings. n0 leads its log. */
function overviewOf(...findings: ReadonlyArray<ReadonlyArray<SlowPart>>): GroupOverview {
  const replicas = findings.map((slow, index) => ({
    replica: ReplicaId(`r${index}`),
    build: "b",
    mode: { kind: "state-machine", decides: "votes", quorum: 2 },
    partitions: [],
    slow,
    salvages: [],
  }))
  const copies = ["n0", "n1"].map((server) => ({
    server,
    isLeader: server === "n0",
    isCurrent: true,
    lag: 0,
  }))
  return {
    group: "g",
    health: "healthy",
    problems: [],
    silent: [],
    rosters: [initialRoster(replicas.map(({ replica }) => replica))],
    logs: [{ partition: 0, firstSeq: 1, lastSeq: 1, bytes: 1, bytesMax: 100, copiesWanted: 2, copies }],
    replicas: replicas as unknown as GroupOverview["replicas"], // has the fields that are shown
    timeMs: 0,
    callsPerSecond: 0,
    dissents: [],
  }
}

const foundIn = (...findings: Array<Array<SlowPart>>) =>
  slownessNoticesOf(overviewOf(...findings)).map(({ found }) => found)

describe("the notices of slow machines", () => {
  it("name a server that a majority of the voters find slow, and no other", () => {
    expect(foundIn([DISK], [DISK], [])).toEqual(["the disk of server n1 is slow, with delays of 400 ms"])
    expect(foundIn([DISK, DISK, DISK], [], [])).toEqual([])
    expect(foundIn([DISK], [])).toEqual([])
  })

  it("name a replica on its own word, and leave a starved one out of the majority", () => {
    expect(foundIn([DISK], [STARVED])).toEqual([
      "the disk of server n1 is slow, with delays of 400 ms",
      "the process of replica r1 pauses for 450 ms at a time",
    ])
  })

  it("say that a slow server still leads, and on which host it runs", () => {
    const [notice] = slownessNoticesOf(overviewOf([{ ...DISK, server: "n0" }]), () => "a.example")
    expect(notice?.found).toMatch(/^the disk of server n0 on a\.example is slow.* It leads a log/)
    expect(notice?.remedy).toContain("truncation service")
  })

  it("appear, and no split does, while the log cannot be read", () => {
    const split = { partition: 0, applied: 1, caughtUp: true, split: { partitions: 2 } }
    const { replicas, ...overview } = overviewOf([DISK], [DISK], [])
    const unread = {
      ...overview,
      rosters: [],
      logs: [],
      replicas: replicas.map((one) => Object.assign(one, { live: true, partitions: [split] })),
    }
    expect(slownessNoticesOf(unread)).toHaveLength(1)
    expect(assessHealth(unread, []).problems).toEqual([])
    expect(formatOverview({ ...unread, dissents: undefined })).not.toContain("permission")
  })

  it("appear in the status and in the console, as text", () => {
    const overview = overviewOf([{ ...DISK, server: "<n1>\u001B" }])
    expect(formatOverview(overview)).toContain("the disk of server <n1>  is slow")
    expect(renderOverview(overview, []).source).toContain("the disk of server &#60;n1&#62;")
  })
})
