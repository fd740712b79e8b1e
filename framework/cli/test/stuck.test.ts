import { describeQuarantines, type GroupOverview, stuckNoticesOf } from "@lockstep/operator/readers"
import { primaryBackup, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { renderOverview } from "../../console/src/views/overview.ts"
import { checkSkip, checkSkipMode } from "../src/skip/decision.ts"
import { assessHealth } from "../../operator/src/readers/status/health.ts"
import { formatDoctorCheckResult, toDoctorCheckResult } from "../src/doctor/finding.ts"
import { checkReplicaHealth } from "../src/doctor/replicas.ts"
import type { Manifest } from "../src/manifest/manifest.ts"
import { namedTargetOf } from "../src/skip/skip.ts"
import { formatOverview } from "../src/status/terminal.ts"

// The commands run against a real group in stuck.long.test.ts.

const MODE = stateMachine({ faults: 1, faultModel: "byzantine" })
const CALL = { type: "Report", key: "a", member: "count", stack: "    at Report.count (actors.js:9:5)" }
const STUCK = { ...CALL, seq: 18, index: 0, cause: "time", missing: [], unproven: [], finished: [] }
const METHOD = { ...CALL, strikes: 1, untilMs: Date.UTC(2030, 0, 1) }
const LOG = { firstSeq: 1, lastSeq: 30, durableSeq: 17 }

/** Returns a group with the voters r0 to r2, in which each argument changes the report of one replica. */
function groupOf(...changes: ReadonlyArray<object>): GroupOverview {
  const usual = { partition: 0, applied: 17, actors: 1, caughtUp: true, role: "voter", quarantine: [] }
  const replicas = changes.map((change, index) => ({
    replica: `r${index}`,
    build: "b1",
    live: true,
    slow: [],
    salvages: [],
    mode: { kind: MODE.kind, decides: "votes", quorum: MODE.quorum, usesLog: true },
    partitions: [{ ...usual, ...change }],
  }))
  const rosters = [{ voters: ["r0", "r1", "r2"], standbys: [] }]
  const survey = { group: "bank", rosters, replicas, silent: [], logs: [] } as unknown as GroupOverview
  return { ...survey, ...assessHealth(survey, []) }
}

function doctorOn(group: GroupOverview) {
  return toDoctorCheckResult("replicas", checkReplicaHealth({} as Manifest, group))
}

function skipping(group: GroupOverview, log = {}): () => void {
  return () => checkSkip({ seq: 18, index: 0, partition: 0 }, MODE, group, { ...LOG, ...log })
}

describe("lockstep skip", () => {
  it("refuses once a quorum of voters has executed the entry", () => {
    const past = { applied: 18 }
    expect(skipping(groupOf(past, {}, past))).toThrow("a quorum of voters (r0, r2) has already applied")
    expect(skipping(groupOf(past, {}, {}, past))).not.toThrow()
    expect(skipping(groupOf(past, {}, { ...past, build: { executes: false } }))).not.toThrow()
  })

  it("refuses an entry that a durable checkpoint covers, or that does not exist", () => {
    expect(skipping(groupOf(), { durableSeq: 18 })).toThrow("a durable checkpoint covers the call 18/0")
    expect(skipping(groupOf(), { firstSeq: 19 })).toThrow("a durable checkpoint covers the call 18/0")
    expect(skipping(groupOf(), { lastSeq: 17 })).toThrow("the log ends at entry 17")
    expect(skipping(groupOf(), { firstSeq: 18, lastSeq: 18 })).not.toThrow()
  })

  it("refuses in other modes", () => {
    const group = { group: "bank", mode: primaryBackup({ replication: "synchronous" }) }
    expect(() => checkSkipMode(group)).toThrow("only a state machine")
  })

  it("accepts only a whole position with its partition", () => {
    const flags = { at: "18/2", partition: 1, lift: false }
    expect(namedTargetOf(flags)).toEqual({ seq: 18, index: 2, partition: 1 })
    for (const at of ["18", "0/0", "18/-1", "1e3/0", "18/0/0", ""])
      expect(() => namedTargetOf({ ...flags, at })).toThrow("--at needs")
    expect(() => namedTargetOf({ ...flags, partition: undefined })).toThrow("--at needs")
    expect(() => namedTargetOf({ ...flags, lift: true })).toThrow("cannot be combined")
  })
})

describe("lockstep status and doctor", () => {
  it("name a stuck call once, and count the group as down only without a free quorum", () => {
    const stuck = { stuck: { ...STUCK, missing: ["r2"] }, caughtUp: false, waits: "a call" }
    expect(groupOf(stuck, stuck, {})).toMatchObject({
      health: "down",
      problems: [expect.stringMatching(/stuck at 18\/0 on r0, r1: .* no statement from r2/)],
    })
    expect(groupOf(stuck, {}, {}).health).toBe("degraded")
    expect(doctorOn(groupOf(stuck, stuck))).toMatchObject({
      result: "failed",
      findings: [{ remedy: expect.stringContaining("start r2") }],
    })
  })

  it("count a group as down while too few of its ready voters may execute", () => {
    const waiting = { caughtUp: true, waits: "another build" }
    expect(groupOf(waiting, waiting, {}).health).toBe("down")
    expect(groupOf(waiting, {}, {}).health).toBe("degraded")
  })

  it("say when only an operator can decide", () => {
    const [notice] = stuckNoticesOf(groupOf({ stuck: { ...STUCK, unproven: ["r1"] } }))
    expect(notice?.found).toContain("r1 may have finished the call before a restart")
    expect(notice?.remedy).toContain("the voters cannot decide, so run lockstep skip")
  })

  it.each([
    [{ missing: ["r2"] }, /^wait a minute .* if r2 still states nothing then, run lockstep skip/],
    [{ missing: ["surge"] }, /^wait a minute .* run lockstep skip/],
    [
      { missing: ["r2"], finished: ["r2"] },
      /^raise .*watchdogCpuMsMax .* restart r0; if the call never ends/,
    ],
    [{ missing: ["r2"], finished: ["r2"], cause: "memory" }, /^raise the replicas' memory .* restart r0;/],
    [{ unproven: ["r0"], cause: "crash" }, /says what it risks$/],
  ])("print the remedy that works for %j", (change, remedy) => {
    const [notice] = stuckNoticesOf(groupOf({ stuck: { ...STUCK, ...change } }, {}, {}))
    expect(notice?.remedy).toMatch(remedy)
  })

  it("name a method once, whatever the number of its partitions", () => {
    const quarantine = [{ ...METHOD, strikes: 2 }]
    expect(describeQuarantines(groupOf({ quarantine }, { partition: 1, quarantine }))).toMatchObject([
      {
        found: expect.stringMatching(
          /^in partitions 0, 1, Report.count .* all actors of the class on r0, r1 until/,
        ),
      },
    ])
  })

  it("warn of a quarantine, with its scope and end", () => {
    const group = groupOf({ quarantine: [{ ...METHOD, stack: undefined }] }, { quarantine: [METHOD] })
    expect([group.health, doctorOn(group).result]).toEqual(["degraded", "warning"])
    expect(formatOverview(group)).toMatch(/actor "a" on r0, r1 until 2030-01-01T.*\n +at Report\.count/)
    const [notice] = describeQuarantines(
      groupOf({ quarantine: [{ ...METHOD, strikes: 2, untilMs: undefined }] }),
    )
    expect(notice?.found).toContain("all actors of the class on r0 for a period that has not begun")
  })

  it("print no character of a key or stack that a terminal obeys", () => {
    const text = { key: "\u001B[2J\u009B\u202E", stack: "at \u001B[2J\r\u202E" }
    const group = groupOf({ stuck: { ...STUCK, ...text }, quarantine: [{ ...METHOD, ...text }] })
    for (const output of [formatOverview(group), formatDoctorCheckResult(doctorOn(group))]) {
      expect(output).toContain(String.raw`\u202e`)
      expect(output.replaceAll("\n", "")).not.toMatch(/[\p{Cc}\p{Bidi_Control}]/u)
    }
  })
})

describe("the console's overview", () => {
  it("shows a stuck call with its remedy and its escaped stack", () => {
    const { source } = renderOverview(groupOf({ stuck: { ...STUCK, stack: "    at <b>" } }), [])
    expect(source).toMatch(/stuck at 18\/0 .* run lockstep skip.*<pre> {2}at &#60;b&#62;/)
  })
})
