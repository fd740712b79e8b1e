import { connect, CursorExpired, Overloaded, primaryBackup, stateMachine } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { walletIn } from "../conformance/wallet.ts"
import { caughtUp, HostGroup } from "../groups/hosts.ts"
import { diaryIn, linesOf, take } from "./diary.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Diary = diaryIn(mode)
const hosting = { accept: ["unverified-callers"] } as const

it("a subscription goes on when the voters change, and when all replicas restart", async () => {
  await using group = await HostGroup.start([Diary], { hosting, create: { checkpointEveryBatches: 2 } })
  await using client = await group.connect({ callerName: "shop" })
  const [events, diary] = [client.events(Diary), client.actor(Diary, "a")]
  await events.started
  await caughtUp([await group.start("r3")])
  await changeMembership({ servers: group.server.url, mode, voters: ["r1", "r2", "r3"] })
  await Promise.all([group.stop("r0"), group.stop("r1")]) // the new voter is now needed
  for (const line of ["one", "two", "three"]) await diary.write([line])
  expect(linesOf(await take(events, 2))).toEqual(["one", "two"])

  await group.stopAll()
  const rest = take(events, 2)
  await using hasty = await group.connect({ callerName: "shop", limits: { deadlineMs: 200 } })
  await expect(hasty.events(Diary).started).rejects.toThrow(Overloaded)
  await group.startAll(["r1", "r2", "r3"])
  await diary.write(["four"])
  expect(linesOf(await rest)).toEqual(["three", "four"])
}, 120_000)

it("replicas without messaging say so", async () => {
  await using group = await HostGroup.start([walletIn(mode)])
  await using client = await group.connect()
  await expect(client.events(Diary).started).rejects.toThrow(
    "host no class of this name with `messaging: true`",
  )
}, 60_000)

it.each([mode, primaryBackup({ replication: "synchronous" })])(
  "an idle $kind group trims its events after their retention",
  async (own) => {
    const Kept = diaryIn(own)
    await using dev = await develop([Kept])
    await using client = await connect({
      servers: dev.servers,
      callerName: "shop",
      limits: { deadlineMs: 60_000 },
    })
    await client.actor(Kept, "a").write(["old", "old too"])
    const [first] = await take(client.events(Kept, { after: "oldest" }), 1)
    const keptBytes = () =>
      dev.hosts.map(({ status }) => status[0]?.messaging?.().outbox.events.channelOf("Diary").bytes)
    dev.advance(8 * 86_400_000)
    await expect.poll(() => new Set(keptBytes()), { timeout: 30_000 }).toEqual(new Set([0]))
    await expect(take(client.events(Kept, { after: first?.cursor }), 1)).rejects.toThrow(CursorExpired)
  },
  60_000,
)
