import { Diverged, NoQuorum } from "lockstep"
import { expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Ledger } from "./ledger.ts"
import { ledgers } from "./load.ts"

const soon = { timeout: 60_000 }

it("with two faulty replicas of three, a call fails with the missing or conflicting votes, and never returns a wrong result", async () => {
  await using group = await ProcessGroup.start(ledgers())
  await using client = await group.connect()
  const ledger = client.actor(Ledger, "key")
  expect(await ledger.record("first")).toBe(0)

  await using hasty = await group.connect({ limits: { deadlineMs: 2000 } })
  const asking = hasty.actor(Ledger, "key")
  // A busy machine may need several attempts.
  await expect.poll(() => asking.entries(0).catch(String), soon).toEqual(["first"])

  await group.replica("r0").kill()
  group.replica("r1").pause()
  const unanswered: unknown = await asking.record("once").catch((cause: unknown) => cause)
  expect(unanswered).toBeInstanceOf(NoQuorum)
  if (!(unanswered instanceof NoQuorum)) return
  expect(unanswered.missing).toEqual(["r0", "r1"])
  expect(unanswered.message).toMatch(
    /r2 answered 1 \(digest [0-9a-f]{12}\) at position \d+, r0 did not reply, r1 did not reply/,
  )
  group.replica("r1").resume()
  await expect.poll(() => hasty.retry(unanswered).catch(String), soon).toBe(1)
  expect(await ledger.entries(0)).toEqual(["first", "once"])

  for (const [name, fault] of [
    ["r0", "value"],
    ["r1", "error"],
  ] as const)
    await (await group.add(name, { env: { FAULT: fault } })).start()
  for (let i = 2; i < 100; i++) expect(await ledger.record(`entry ${i}`)).toBe(i)
  const undecided: unknown = await ledger.record("entry 100").catch((cause: unknown) => cause)
  expect(undecided).toBeInstanceOf(Diverged)
  if (!(undecided instanceof Diverged)) return
  const said = undecided.testimonies.map(({ replica, outcome }) => [replica, outcome] as const)
  expect(Object.fromEntries(said)).toEqual({
    r0: { _tag: "Returned", value: 101 },
    r1: { _tag: "Threw", code: "Broken", data: { place: 100 }, isUndone: true },
    r2: { _tag: "Returned", value: 100 },
  })
})
