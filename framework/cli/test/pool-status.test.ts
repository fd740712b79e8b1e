import { initialRoster, ReplicaId } from "@lockstep/core"
import { type GroupOverview, type GroupStatusSnapshot, loadBetween } from "@lockstep/operator/readers"
import { describe, expect, it } from "vitest"
import { renderOverview } from "../../console/src/views/overview.ts"
import { assessHealth } from "../../operator/src/readers/status/health.ts"
import { toDoctorCheckResult } from "../src/doctor/finding.ts"
import { checkPlacement } from "../src/doctor/placement.ts"
import { formatOverview } from "../src/status/terminal.ts"

const nameOf = (index: number): ReplicaId => ReplicaId(`r${index}`)
/** Partition p is on the replicas 3 × (p mod 8) and the next two. */
const ROSTERS = Array.from({ length: 64 }, (_, p) =>
  initialRoster([0, 1, 2].map((i) => nameOf(3 * (p % 8) + i))),
)

/** Partition p executes p calls in each second. */
function surveyOf({
  size = 24,
  rosters = ROSTERS,
  silent = Array<string>(),
  seconds = 1,
} = {}): GroupStatusSnapshot {
  const pool = Array.from({ length: size }, (_, i) => ({ name: nameOf(i), host: `h${i}`, zone: `z${i % 3}` }))
  const replicas = pool
    .filter(({ name }) => !silent.includes(name))
    .map(({ name }) => ({
      replica: name,
      build: "b",
      live: true,
      slow: [],
      salvages: [],
      clockMs: 1000 * seconds,
      mode: { kind: "state-machine", decides: "votes", quorum: 2, usesLog: true },
      usage: { cpuMs: 250 * seconds, memoryBytes: 2 ** 27 },
      partitions: rosters.flatMap(({ voters }, partition) =>
        voters.includes(name)
          ? {
              partition,
              caughtUp: true,
              applied: 1,
              chain: `c${partition}`,
              actors: 1,
              executed: partition * seconds,
            }
          : [],
      ),
    })) as unknown as GroupStatusSnapshot["replicas"] // has the fields that are shown
  return { group: "g", placement: { voters: 3, pool }, rosters, replicas, silent, logs: [] }
}

function overviewOf(survey: GroupStatusSnapshot): GroupOverview {
  const load = loadBetween(surveyOf({ seconds: 0 }).replicas, survey.replicas)
  return { ...survey, ...assessHealth(survey, []), timeMs: 0, callsPerSecond: 0, dissents: [], load }
}

const doctorOf = (survey: GroupStatusSnapshot): unknown =>
  toDoctorCheckResult("placement", checkPlacement({ voters: 3 }, survey))

describe("a pool of 24 replicas with 64 partitions", () => {
  it("fits on a screen, with each replica's load and the busiest partitions", () => {
    const overview = overviewOf(surveyOf())
    const text = formatOverview(overview)
    expect([overview.health, doctorOf(overview)]).toMatchObject(["healthy", { result: "ok" }])
    expect(text).toMatch(/^r23 +z2 +ready +280 +25% +128 MiB +8 /m)
    expect(text).toMatch(/REPLICAS\n63 +ready +63 .* r21, r22, r23\n62 /)
    expect(text.split("\n").length).toBeLessThan(50)
    expect(formatOverview(overview, "all").match(/^\d+ +ready/gm)).toHaveLength(64)
  })

  it("is down if one roster lacks a quorum, and only degraded if every roster has lost one voter", () => {
    expect(overviewOf(surveyOf({ silent: [0, 3, 6, 9, 12, 15, 18, 21].map(nameOf) })).health).toBe("degraded")
    const overview = overviewOf(surveyOf({ silent: ["r3", "r4", "r23"] }))
    expect(overview.problems[0]).toMatch(/^partition 1 needs 2 votes .*likewise partitions 9, 17, 25,/)
    expect(formatOverview(overview).match(/^\d+ +down/gm)).toHaveLength(8)
  })

  it("is healthy with a replica that has no partitions, of which the doctor warns", () => {
    const overview = overviewOf(surveyOf({ size: 25 }))
    expect(formatOverview(overview)).toMatch(/^g: healthy.*per replica: 0 to 8.*^r24 +z0 +ready [^\n]* 0$/ms)
    expect(doctorOf(overview)).toMatchObject({
      result: "warning",
      findings: [{ found: expect.stringContaining("7 partitions should move") }],
    })
  })

  it.for([
    [[0, 1, 2], [3], "has an unfinished move"],
    [[0, 1, 3], [], "has 2 voters that share the zone z0"],
    [[0, 1], [], "has only 2 of 3 voters"],
  ] as const)("reports the voters %j with the standbys %j", ([voters, standbys, text]) => {
    const roster = { ...initialRoster(voters.map(nameOf)), standbys: standbys.map(nameOf) }
    const overview = overviewOf(surveyOf({ rosters: ROSTERS.with(0, roster) }))
    expect(overview.problems).toEqual([expect.stringContaining(`partition 0 ${text}`)])
    expect(doctorOf(overview)).toMatchObject({ result: "failed" })
  })

  it.for([
    [{}, "healthy"],
    [{ leased: false }, "degraded"],
    [{ committed: 4 }, "degraded"],
    [{ isPrimary: false }, "down"],
  ] as const)("judges an elected primary by whether it serves: %j", ([change, health]) => {
    const term = { primary: "r0", leased: true, committed: 5, position: 5 }
    const survey = surveyOf({ size: 3, rosters: ROSTERS.slice(0, 1) })
    for (const { replica, mode, partitions } of survey.replicas) {
      Object.assign(mode, { decides: "primary" })
      for (const one of partitions)
        Object.assign(one, { term: { ...term, isPrimary: replica === "r0", ...change } })
    }
    expect(assessHealth(survey, []).health).toBe(health)
  })

  it("shows a busy actor's key as text", () => {
    const busiestActors = [{ type: "A", key: "<img>\u009B", partition: 1, callsPerSecond: 1234 }]
    const overview = { ...overviewOf(surveyOf()), busiestActors }
    expect(formatOverview(overview)).toMatch(/^A\("<img> "\) +1 +about 1,200$/m)
    expect(renderOverview(overview, []).source).toMatch(/key=%3Cimg%3E.*&#60;img&#62;.*rows=all/s)
  })
})
