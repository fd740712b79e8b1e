import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { openConnection } from "@lockstep/nats"
import { Command, erasureCoded, Replicated, stateMachine } from "lockstep"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { changeMembership, compactGroup, placeGroup, splitGroup, upgradeSchema } from "../src/index.ts"
import { findTruncationObstacle } from "../src/logs/guarded-truncation.ts"
import { findRecordings, watchingForErasures } from "../src/readers/index.ts"
import { survey } from "../src/readers/status/survey.ts"
import { Failure } from "../src/text/failure.ts"
import { pretendOldLog } from "./old-survey.ts"

vi.mock(import("../src/readers/status/survey.ts"), async (load) =>
  (await import("./old-survey.ts")).asOldSurvey(await load()),
)

vi.mock(import("../src/logs/guarded-truncation.ts"), { spy: true })

const whole = stateMachine({ faults: 1, faultModel: "byzantine" })
const coded = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})
const voters = ["r0", "r1", "r3"]

function counterOf(mode: typeof whole, version = 1) {
  @Replicated({
    name: "test/Counter",
    version,
    mode,
    ...(version > 1 && { migrations: { 1: (old) => old } }),
  })
  class Counter {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }
  }
  return Counter
}

const OPERATIONS: ReadonlyArray<[string, typeof whole, (servers: string) => Promise<unknown>]> = [
  ["compactGroup", whole, (servers) => compactGroup({ servers, mode: whole })],
  ["splitGroup", whole, (servers) => splitGroup({ servers, partitions: 2 })],
  ["placeGroup", whole, (servers) => placeGroup({ servers, mode: whole, replicas: voters, voters: 3 })],
  ["upgradeSchema", whole, (servers) => upgradeSchema({ servers, actors: [counterOf(whole, 2)] })],
  ["changeMembership with shards", coded, (servers) => changeMembership({ servers, mode: coded, voters })],
]

describe("on replicas of 0.2.0", () => {
  it.each(OPERATIONS)("%s causes a checkpoint only while it records the group", async (_, mode, run) => {
    const Counter = counterOf(mode)
    await using group = await HostGroup.start([Counter])
    await using client = await group.connect()
    const servers = group.server.url
    await client.actor(Counter, "ada").add()
    await compactGroup({ servers, mode })
    await client.actor(Counter, "ada").add()
    await group.startAll(["r3"])
    await using connection = await openConnection({ servers, name: "test" })
    const folder = await pretendOldLog(connection, "LOG_main_0")
    const durable = () => group.host("r0").status[0]?.durable ?? NaN
    const lastSeq = async () => (await survey({ servers, group: "main" })).logs[0]?.lastSeq ?? NaN
    const before = await lastSeq()

    vi.stubEnv("TMPDIR", join(folder, "missing"))
    await expect(run(servers)).rejects.toThrow(/could not copy the checkpoints.*Nothing was changed/)
    expect(await lastSeq()).toBe(before)

    vi.stubEnv("TMPDIR", folder)
    await run(servers)
    expect(readdirSync(folder)).toEqual([])
    await expect.poll(durable).toBeGreaterThan(before)
  })

  it("a recording stays, and is named, while its checkpoint may still come", async () => {
    const Counter = counterOf(whole)
    await using group = await HostGroup.start([Counter])
    await using client = await group.connect()
    const servers = group.server.url
    await client.actor(Counter, "ada").add()
    await compactGroup({ servers, mode: whole })
    await using connection = await openConnection({ servers, name: "test" })
    const folder = await pretendOldLog(connection, "LOG_main_0")
    vi.stubEnv("TMPDIR", folder)
    const warn = vi.spyOn(process, "emitWarning").mockReturnValue()
    onTestFinished(() => warn.mockRestore())
    const watched = { connection, group: "main", mode: whole, timeoutMs: 500 }
    const expectKept = (count: number) => {
      const named = warn.mock.calls.map(([text]) => /--from (\S+)/.exec(String(text))?.[1] ?? "")
      expect(named).toHaveLength(count)
      expect(readdirSync(folder).map((name) => join(folder, name))).toEqual(named.toSorted())
    }

    const refusal = new Failure("refused", "no", "")
    await expect(watchingForErasures(watched, () => Promise.reject(refusal))).rejects.toBe(refusal)
    expectKept(0)
    const timeout = new Error("timed out")
    await expect(watchingForErasures(watched, () => Promise.reject(timeout))).rejects.toBe(timeout)
    expectKept(1)
    const stop = () => Promise.all(["r1", "r2"].map((name) => group.stop(name)))
    await watchingForErasures(watched, stop, () => "pending")
    expectKept(2)
    vi.mocked(findTruncationObstacle).mockResolvedValueOnce(undefined) // as if the voters stopped later
    const { remains } = await compactGroup({ servers, mode: whole, timeoutMs: 2000 })
    expect(remains.join()).toContain("too few replicas have stored a checkpoint")
    expectKept(3)

    // The last recording began with one replica, so only the log showed that there is a checkpoint.
    const [whileAllRan = "", , withOneReplica = ""] = findRecordings("main")
    for (const recording of [whileAllRan, withOneReplica])
      expect(readFileSync(join(recording, "main-0.checkpoint-1"), "latin1")).toContain("test/Counter")
    await group.stop("r0")
    await expect(watchingForErasures(watched, () => Promise.reject(timeout))).rejects.toThrow(
      /no replica responds. Nothing was changed/,
    )
    expectKept(3)
  })
})
