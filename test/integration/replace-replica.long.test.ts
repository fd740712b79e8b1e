import { stateMachine } from "lockstep"
import { changeMembership, MarginTooSmall } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { expectEqual, ledgers, Load } from "./load.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const soon = { timeout: 60_000 }

describe("a permanently lost replica", () => {
  it("is replaced by a standby under load, and has no vote if it returns", async () => {
    await using group = await ProcessGroup.start(ledgers())
    const { url: servers } = group.server
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(100)

    const ghost = await rejection(changeMembership({ servers, mode, voters: ["r0", "r1", "r9"] }))
    expect(ghost).toMatchObject({ partition: 0, margin: 0, unfit: [{ replica: "r9", applied: undefined }] })
    expect(ghost.message).toMatch(
      /a replica that would become a voter is not ready.*r9 is not responding.*Start any of these replicas/,
    )
    const gone = group.replica("r2")
    await gone.kill()
    const tooFew = await rejection(changeMembership({ servers, mode, voters: ["r1", "r2"] }))
    expect(tooFew).toMatchObject({ margin: -1, unfit: [{ replica: "r2" }] })
    expect(tooFew.message).toMatch(/is 1 healthy voter\(s\) short of a quorum: r2 /)
    expect((await group.replica("r0").status())[0]).toMatchObject({ epoch: 1, role: "voter" })

    const spare = await group.add("r3", { settings: { standby: "true" } })
    await spare.start()
    expect((await spare.status())[0]).toMatchObject({ role: "unlisted", epoch: 1 })

    const changed = await changeMembership({ servers, mode, voters: ["r0", "r1", "r3"] })
    expect(changed.rosters).toEqual([{ epoch: 2, voters: ["r0", "r1", "r3"], standbys: [] }])
    await load.progress(100)
    expect((await spare.status())[0]).toMatchObject({ role: "voter", epoch: 2 })

    // With r1 down too, the new replica's votes are needed.
    await group.replica("r1").kill()
    await load.progress(100)
    await group.replica("r1").start()

    const matched = client.counts.matched
    await gone.start()
    await expect.poll(async () => (await gone.status())[0]?.epoch, soon).toBe(2)
    expect((await gone.status())[0]?.role).toBe("unlisted")
    await load.progress(100)
    await load.stopAndCheck()
    expect(client.counts.matched).toBeGreaterThan(matched)
    expect(client.counts.dissents.size).toBe(0)
    await expectEqual(group.replicas)
    const events = spare.log.filter(({ event }) => event === "membership")
    expect(events.at(-1)).toMatchObject({ epoch: 2, role: "voter", voters: ["r0", "r1", "r3"] })

    // A new client finds the new voters, and repeating the change has no effect.
    await using other = await group.connect()
    expect(other.group.rosters[0]?.voters).toEqual(["r0", "r1", "r3"])
    const again = await changeMembership({ servers, mode, voters: ["r3", "r1", "r0"] })
    expect(again.rosters[0]?.epoch).toBe(2)
  })
})

async function rejection(changing: Promise<unknown>): Promise<MarginTooSmall> {
  const error: unknown = await changing.then(
    () => undefined,
    (cause: unknown) => cause,
  )
  if (error instanceof MarginTooSmall) return error
  throw new Error(`Expected MarginTooSmall, got ${String(error)}`)
}
